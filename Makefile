# Bilrost.  `make help` is the index; the layers of the code are in src/LAYERS.
# This file builds the programs; mk/ has the tests, the benchmarks and the installation.
VERSION := $(shell scripts/package/version)
COMMIT  := $(shell scripts/package/version commit)
ABI     := $(shell sed -n 's/^.define BILROST_PLUGIN_ABI //p' include/bilrost/plugin.h)
CC      ?= cc
CXX     ?= c++
SAN     ?=
comma   := ,
B       := build$(if $(SAN),/san-$(subst $(comma),-,$(SAN)))
# With sanitizers, -Og needs a third of the time to compile.
OPT     ?= $(if $(SAN),-Og,-O2)
# -g1 gives the same code and the same stack traces in three quarters of the time, but a debugger sees no variables.
SYMBOLS ?= $(if $(SAN),-g1,-g)
# Empty for packages, which are built with compilers that were not tested.
WERROR  ?= -Werror
WARN    := -Wall -Wextra $(WERROR) -Wshadow -Wconversion -Wmissing-prototypes -Wvla -Wswitch-enum \
           -Wstrict-prototypes -Wpointer-arith
CXXWARN := -Wall -Wextra $(WERROR) -Wshadow
# Below -O2, gcc gives these warnings without cause.
LOW_OPT := $(if $(findstring clang,$(CC)),,-Wno-format-truncation -Wno-maybe-uninitialized)
SANFLAG := $(if $(SAN),-fsanitize=$(SAN) -fno-sanitize-recover=all -fno-omit-frame-pointer -DBILROST_SANITIZED $(LOW_OPT))
# A distribution may ask for a higher level.
FORTIFY := $(if $(SAN)$(findstring _FORTIFY_SOURCE,$(CFLAGS)),,-U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=2)
HARDEN  := $(FORTIFY) -fstack-protector-strong -fPIE
# On x86, gcc clears a struct of 100 bytes with `rep stos`, which is slow to start: 5 % of the time of a QoS 0 publish.
TUNE    := $(shell $(CC) -mstringop-strategy=libcall -E -x c /dev/null >/dev/null 2>&1 && echo -mstringop-strategy=libcall)
# Lists link items of different types. With strict aliasing, -flto and a profile, gcc 12 dropped the second read of a
# link.
COMMON   = $(OPT) -fno-strict-aliasing $(SYMBOLS) -pipe -pthread -D_GNU_SOURCE -include src/foundation/base/banned.h -Iinclude $(HARDEN) $(SANFLAG) -MMD -MP
# C23 and C++23, by the names that the compilers of all distributions in docs/INSTALL.md know.
override CFLAGS   += -std=c2x $(COMMON) $(TUNE) $(WARN)
override CXXFLAGS += -std=c++2b $(COMMON) $(CXXWARN)
override LDFLAGS  += -pthread -pie -Wl,-z,relro,-z,now $(SANFLAG)
# With calls in place of inline checks, gcc compiles for AddressSanitizer in two thirds of the time. The code is slower, which
# matters only in the modules whose tests compute for long.
ASAN_CALLS := $(if $(findstring clang,$(CC)),,$(if $(findstring address,$(SAN)),--param=asan-instrumentation-with-call-threshold=0))
$(foreach m,base codec engine inbox balance t/unit/base-kv/engine t/unit/base-kv/balance,$(B)/$(m)/%.o): ASAN_CALLS :=
override CFLAGS += $(ASAN_CALLS)
# Debian keeps the headers of libpq in a directory of their own.
PQ_CFLAGS := $(patsubst -I%,-isystem %,$(shell pkg-config --cflags-only-I libpq 2>/dev/null))
$(B)/connect/sinks/postgresql.o: override CFLAGS += $(PQ_CFLAGS)

# V=1 shows each command.
Q := $(if $(V),,@)

CORES := $(shell nproc)
MODULES := $(shell awk '/^[0-9]/{print $$2}' src/LAYERS)
uses   = $(shell awk '/^[0-9]/&&$$2=="$(1)"{for(i=4;i<=NF;i++)print $$i}' src/LAYERS)
# $(call parts,MODULE[,LAST]): its subdirectories, bottom first
parts  = $(shell awk '$$1=="parts"&&$$2=="$(1)"{for(i=3;i<=NF;i++){print $$i; if($$i=="$(2)")exit}}' src/LAYERS)
# $(call home,MODULE): src/SUBSYSTEM/MODULE. Includes and the paths of objects omit the subsystem.
home   = $(wildcard src/*/$(1))
public = $(abspath $(filter-out %_priv.h,$(wildcard src/*/$(1)/*.h src/*/$(1)/*.def)))
sources = $(patsubst $(call home,$(1))/%,$(1)/%,$(wildcard src/*/$(1)/*.$(2) src/*/$(1)/*/*.$(2)))
objects = $(patsubst %.c,$(B)/%.o,$(call sources,$(1),c)) $(patsubst %.cc,$(B)/%.oo,$(call sources,$(1),cc))
LIBS   = $(MODULES:%=$(B)/lib%.a)
# The link options of each external library; the module that may use it is in src/LAYERS.
SYSLIBS_base    :=
SYSLIBS_codec   := -ljansson
SYSLIBS_net     := -levent_core -levent_extra -lssl -lcrypto -lresolv
SYSLIBS_crypto  := -lcrypto -lsodium -lcrypt
SYSLIBS_http    := -levent_openssl -Wl,--as-needed -lcurl -Wl,--no-as-needed
LEVELDB_LIBS    ?= -lleveldb
SYSLIBS_engine  := $(LEVELDB_LIBS) -lsnappy -lstdc++
SYSLIBS_ctl     := -lzstd
SYSLIBS_connect := -lpq -lrdkafka
SYSLIBS_node    := -lconfig -lsystemd
SYSLIBS := $(foreach r,$(filter-out connect,$(MODULES)),$(SYSLIBS_$(r))) -lm

MAKEFLAGS += --no-builtin-rules
.DEFAULT_GOAL := all
.DELETE_ON_ERROR:
.SECONDARY:

# The only include path of a directory: its own headers, and the public ones (no *_priv.h) of the modules that it may use.
# A part also has the parts below it, the public headers of its module, and the state_priv.h of the parts above it. Any other
# #include fails with "No such file or directory". The links are replaced in place: a parallel make would take an object for
# current while its header is missing.
link_module_itself = ln -sfn $(CURDIR)/$(call home,$(1)) $(@D)/$(1)
link_parts = mkdir -p $(@D)/$(1) && ln -sfn $(call public,$(1)) $(addprefix $(CURDIR)/$(call home,$(1))/,$(call parts,$(1),$(2))) $(@D)/$(1) \
  $(foreach p,$(filter-out $(call parts,$(1),$(2)),$(call parts,$(1))),&& mkdir -p $(@D)/$(1)/$(p) && \
    ln -sf $(CURDIR)/$(call home,$(1))/$(p)/state_priv.h $(@D)/$(1)/$(p))
define directory # MODULE, DIRECTORY, its include path, the command that links its own headers
INCLUDE_PATHS += $(3)/.made
$(3)/.made: src/LAYERS $$(wildcard src/*/*/. src/*/$(1)/*/.)
	@$$(if $$(filter src/LAYERS,$$?),rm -rf $$(@D) &&) mkdir -p $$(@D) && $(4)
	@find $$(@D) -xtype l -delete
	@$$(foreach u,$$(call uses,$(1)),mkdir -p $$(@D)/$$(u) && ln -sf $$(call public,$$(u)) $$(@D)/$$(u) &&) touch $$@
$(B)/$(2)/%.o: $(dir $(call home,$(1)))$(2)/%.c | $(3)/.made
	$$(Q)mkdir -p $$(@D) && $$(CC) $$(CFLAGS) -I$(3) -c $$< -o $$@
$(B)/$(2)/%.oo: $(dir $(call home,$(1)))$(2)/%.cc | $(3)/.made
	$$(Q)mkdir -p $$(@D) && $$(CXX) $$(CXXFLAGS) -I$(3) -c $$< -o $$@
endef
define module
$(eval $(call directory,$(1),$(1),build/include/$(1),$$(call link_module_itself,$(1))))
$(foreach p,$(call parts,$(1)),$(eval $(call directory,$(1),$(1)/$(p),build/include/$(1).$(p),$$(call link_parts,$(1),$(p)))))
$(B)/lib$(1).a: $(call objects,$(1))
	@mkdir -p $$(@D) && rm -f $$@ && $(AR) qcs $$@ $$^
endef
$(foreach r,$(MODULES),$(eval $(call module,$(r))))

# Programs: bilrostd = node, bilrostctl = ctl, bilrost-connect = connect, bilrost-bench = bench.
PROGS := $(B)/bilrostd $(B)/bilrostctl $(B)/bilrost-connect $(B)/bilrost-bench
# A module and all that it may use, also through others.
reach = $(shell tac src/LAYERS | awk '/^[0-9]/&&($$2=="$(1)"||$$2 in used){print $$2; for(i=4;i<=NF;i++)used[$$i]}' | tac)
link_module = -Wl,--start-group $(foreach r,$(call reach,$(1)),$(B)/lib$(r).a) -Wl,--end-group \
            $(foreach r,$(call reach,$(1)),$(SYSLIBS_$(r))) -lm
JEMALLOC := $(if $(SAN),,-ljemalloc)
# Only this object changes with each commit. It replaces base/version.o of the library.
VERSION_FLAGS := -DBILROST_VERSION=\"$(VERSION)\" -DBILROST_COMMIT=\"$(COMMIT)\"
$(B)/version.txt: $(if $(filter-out $(file <$(B)/version.txt),$(VERSION) $(COMMIT)),FORCE)
	@mkdir -p $(@D) && echo '$(VERSION) $(COMMIT)' >$@
$(B)/version.o: src/foundation/base/version.c src/foundation/base/version.h $(B)/version.txt | build/include/base/.made
	$(Q)$(CC) $(CFLAGS) $(VERSION_FLAGS) -Ibuild/include/base -c $< -o $@
$(B)/bilrostd: $(B)/version.o $(LIBS)
	$(CXX) $(LDFLAGS) -o $@ $< $(call link_module,node) $(JEMALLOC)
$(B)/bilrostctl: $(B)/version.o $(LIBS)
	$(CC) $(LDFLAGS) -o $@ $< $(call link_module,ctl)
$(B)/bilrost-connect: $(B)/version.o $(LIBS)
	$(CC) $(LDFLAGS) -o $@ $< $(call link_module,connect)
$(B)/bilrost-bench: $(B)/version.o $(LIBS)
	$(CC) $(LDFLAGS) -o $@ $< $(call link_module,bench)

all: $(LIBS) $(PROGS) ## build the libraries of all modules and the programs into build/
libs: $(LIBS)
help: ## this list
	@awk -F':.*## ' '/^[a-z-]+:.*## /{printf "  %-18s %s\n",$$1,$$2}' Makefile mk/*.mk
clean: ## remove build/
	rm -rf build
.PHONY: all libs help clean

include mk/tests.mk mk/canary.mk mk/lint.mk mk/bench.mk mk/install.mk mk/container.mk
-include $(wildcard $(addsuffix .d,$(basename $(foreach r,$(MODULES),$(call objects,$(r))))))
