# Bilrost.  `make help` is the index; the layers of the code are in src/LAYERS.
# The version is that of the newest entry in debian/changelog.
VERSION := $(shell sed -n '1s/^[^(]*(\([^)]*\)).*/\1/p' debian/changelog)
ABI     := $(shell sed -n 's/^.define BILROST_PLUGIN_ABI //p' include/bilrost/plugin.h)
CC      ?= cc
CXX     ?= c++
SAN     ?=
comma   := ,
B       := build$(if $(SAN),/san-$(subst $(comma),-,$(SAN)))
# With sanitizers, -Og needs a third of the time to compile.
OPT     ?= $(if $(SAN),-Og,-O2)
# Empty for packages, which are built with compilers that were not tested.
WERROR  ?= -Werror
WARN    := -Wall -Wextra $(WERROR) -Wshadow -Wconversion -Wmissing-prototypes -Wvla -Wswitch-enum \
           -Wstrict-prototypes -Wpointer-arith
CXXWARN := -Wall -Wextra $(WERROR) -Wshadow
# Below -O2, gcc gives these warnings without cause.
LOW_OPT := $(if $(findstring clang,$(CC)),,-Wno-format-truncation -Wno-maybe-uninitialized)
SANFLAG := $(if $(SAN),-fsanitize=$(SAN) -fno-sanitize-recover=all -fno-omit-frame-pointer -DBILROST_SANITIZED \
           -g1 $(LOW_OPT))
HARDEN  := $(if $(SAN),,-U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=2) -fstack-protector-strong -fPIE
# On x86, gcc clears a struct of 100 bytes with `rep stos`, which is slow to start: 5 % of the time of a QoS 0 publish.
TUNE    := $(shell $(CC) -mstringop-strategy=libcall -E -x c /dev/null >/dev/null 2>&1 && echo -mstringop-strategy=libcall)
# Lists link items of different types. With strict aliasing, -flto and a profile, gcc 12 dropped the second read of a
# link.
COMMON   = $(OPT) -fno-strict-aliasing -g -pthread -D_GNU_SOURCE -include src/base/banned.h -Iinclude $(HARDEN) $(SANFLAG) -MMD -MP
override CFLAGS   += -std=c11 $(COMMON) $(TUNE) $(WARN)
override CXXFLAGS += -std=c++17 $(COMMON) $(CXXWARN)
override LDFLAGS  += -pthread -pie -Wl,-z,relro,-z,now $(SANFLAG)

# V=1 shows each command.
Q := $(if $(V),,@)
# Files that contain the version, and are compiled again when it changes.
VERSIONED := $(B)/node/main.o $(B)/ctl/main.o $(B)/bench/conf.o
$(VERSIONED): debian/changelog
$(VERSIONED): override CFLAGS += -DBILROST_VERSION='"$(VERSION)"'

CORES := $(shell nproc)
MODULES := $(shell awk '/^[0-9]/{print $$2}' src/LAYERS)
uses   = $(shell awk '/^[0-9]/&&$$2=="$(1)"{for(i=4;i<=NF;i++)print $$i}' src/LAYERS)
# $(call parts,MODULE[,LAST]): its subdirectories, bottom first
parts  = $(shell awk '$$1=="parts"&&$$2=="$(1)"{for(i=3;i<=NF;i++){print $$i; if($$i=="$(2)")exit}}' src/LAYERS)
public = $(abspath $(filter-out %_priv.h,$(wildcard src/$(1)/*.h src/$(1)/*.def)))
objects = $(patsubst src/%.c,$(B)/%.o,$(wildcard src/$(1)/*.c src/$(1)/*/*.c)) $(patsubst src/%.cc,$(B)/%.oo,$(wildcard src/$(1)/*.cc))
LIBS   = $(MODULES:%=$(B)/lib%.a)
# The link options of each external library; the module that may use it is in src/LAYERS.
SYSLIBS_base    :=
SYSLIBS_codec   := -ljansson
SYSLIBS_net     := -levent_core -levent_extra -lssl -lcrypto -lwslay -lresolv
SYSLIBS_crypto  := -lcrypto -lsodium
SYSLIBS_http    := -levent_openssl -Wl,--as-needed -lcurl -Wl,--no-as-needed
SYSLIBS_engine  := -lleveldb -lstdc++
SYSLIBS_ctl     := -lzstd
SYSLIBS_node    := -lconfig -lsystemd
SYSLIBS := $(foreach r,$(MODULES),$(SYSLIBS_$(r))) -lm

.DEFAULT_GOAL := all
.DELETE_ON_ERROR:
.SECONDARY:

# The only include path of a directory: its own headers, and the public ones (no *_priv.h) of the modules that it may use.
# A part also has the parts below it, the public headers of its module, and the state_priv.h of the parts above it. Any other
# #include fails with "No such file or directory". The links are replaced in place: a parallel make would take an object for
# current while its header is missing.
link_module_itself = ln -sfn $(CURDIR)/src/$(1) $(@D)/$(1)
link_parts = mkdir -p $(@D)/$(1) && ln -sfn $(call public,$(1)) $(addprefix $(CURDIR)/src/$(1)/,$(call parts,$(1),$(2))) $(@D)/$(1) \
  $(foreach p,$(filter-out $(call parts,$(1),$(2)),$(call parts,$(1))),&& mkdir -p $(@D)/$(1)/$(p) && \
    ln -sf $(CURDIR)/src/$(1)/$(p)/state_priv.h $(@D)/$(1)/$(p))
define directory # MODULE, DIRECTORY, its include path, the command that links its own headers
INCLUDE_PATHS += $(3)/.made
$(3)/.made: src/LAYERS src $$(wildcard src/* src/$(1)/*/.)
	@$$(if $$(filter src/LAYERS,$$?),rm -rf $$(@D) &&) mkdir -p $$(@D) && $(4)
	@find $$(@D) -xtype l -delete
	@$$(foreach u,$$(call uses,$(1)),mkdir -p $$(@D)/$$(u) && ln -sf $$(call public,$$(u)) $$(@D)/$$(u) &&) touch $$@
$(B)/$(2)/%.o: src/$(2)/%.c | $(3)/.made
	$$(Q)mkdir -p $$(@D) && $$(CC) $$(CFLAGS) -I$(3) -c $$< -o $$@
$(B)/$(2)/%.oo: src/$(2)/%.cc | $(3)/.made
	$$(Q)mkdir -p $$(@D) && $$(CXX) $$(CXXFLAGS) -I$(3) -c $$< -o $$@
endef
define module
$(eval $(call directory,$(1),$(1),build/include/$(1),$$(call link_module_itself,$(1))))
$(foreach p,$(call parts,$(1)),$(eval $(call directory,$(1),$(1)/$(p),build/include/$(1).$(p),$$(call link_parts,$(1),$(p)))))
$(B)/lib$(1).a: $(call objects,$(1))
	@mkdir -p $$(@D) && rm -f $$@ && ar qcs $$@ $$^
endef
$(foreach r,$(MODULES),$(eval $(call module,$(r))))

# Programs: bilrostd = node, bilrostctl = ctl, bilrost-bench = bench; each exists once its module has a main.c.
PROGS := $(if $(wildcard src/node/main.c),$(B)/bilrostd) $(if $(wildcard src/ctl/main.c),$(B)/bilrostctl) \
         $(if $(wildcard src/bench/main.c),$(B)/bilrost-bench)
# The libraries a program may use, its own module first, downwards.
closure = $(1) $(foreach u,$(call uses,$(1)),$(call closure,$(u)))
reach   = $(filter $(call closure,$(1)),$(MODULES))
link_module = -Wl,--start-group $(foreach r,$(call reach,$(1)),$(B)/lib$(r).a) -Wl,--end-group \
            $(foreach r,$(call reach,$(1)),$(SYSLIBS_$(r))) -lm
JEMALLOC := $(if $(SAN),,-ljemalloc)
$(B)/bilrostd: $(LIBS)
	$(CXX) $(LDFLAGS) -o $@ $(call link_module,node) $(JEMALLOC)
$(B)/bilrostctl: $(LIBS)
	$(CC) $(LDFLAGS) -o $@ $(call link_module,ctl)
$(B)/bilrost-bench: $(LIBS)
	$(CC) $(LDFLAGS) -o $@ $(call link_module,bench)

all: $(LIBS) $(PROGS) ## build the libraries of all modules and the programs into build/

# Tests.  tests/unit/<module>/test_*.c make one program per module (store_faults and witness: a part above mocks);
# tests/golden/<module>.c plays tests/golden/<module>/*.txt;
# tests/sim/<name>.c is a simulator linked with tests/sim/lib/*.c instead of the modules it replaces;
# tests/fuzz/fuzz_*.c is a fuzzer, or with the replay main a test over its corpus.
TCFLAGS = $(filter-out -Wmissing-prototypes,$(CFLAGS)) -Isrc -Itests
UNITS  := $(patsubst tests/unit/%,$(B)/unit/%,$(patsubst %/,%,$(sort $(dir $(wildcard tests/unit/*/test_*.c)))))
UNITS  := $(UNITS:$(B)/unit/%=$(B)/unit/%.test)
GOLDEN := $(patsubst tests/golden/%.c,$(B)/golden/%.test,$(wildcard tests/golden/*.c))
SIMS   := $(patsubst tests/sim/%.c,$(B)/sim/%,$(wildcard tests/sim/*.c))
FUZZ   := $(patsubst tests/fuzz/fuzz_%.c,%,$(wildcard tests/fuzz/fuzz_*.c))
ALLLIBS = -Wl,--start-group $(LIBS) -Wl,--end-group $(SYSLIBS)
$(B)/t/%.o: tests/%.c
	@mkdir -p $(@D) && $(CC) $(TCFLAGS) -c $< -o $@
# Optimizing the code of these tests would take longer than running it.
$(B)/t/unit/%.o $(B)/t/golden/%.o: TCFLAGS += -O0 -U_FORTIFY_SOURCE $(LOW_OPT)
define unit
$(B)/unit/$(1).test: $$(patsubst tests/%.c,$(B)/t/%.o,$$(wildcard tests/unit/$(1)/*.c) tests/unit/main.c tests/unit/cert.c) $(LIBS)
	@mkdir -p $$(@D) && $$(CXX) $$(LDFLAGS) -o $$@ $$(filter %.o,$$^) $$(ALLLIBS) -lcheck -lsubunit -lrt
endef
$(foreach u,$(notdir $(UNITS:.test=)),$(eval $(call unit,$(u))))
$(B)/golden/%.test: $(B)/t/golden/%.o $(patsubst tests/%.c,$(B)/t/%.o,$(wildcard tests/golden/lib/*.c)) $(LIBS)
	@mkdir -p $(@D) && $(CXX) $(LDFLAGS) -o $@ $(filter %.o,$^) $(ALLLIBS)
# golden tests of gossip use the network of its simulator
$(B)/golden/gossip.test: $(B)/t/sim/lib/gossip_net.o $(B)/t/sim/lib/world.o
$(B)/sim/%: $(B)/t/sim/%.o $(patsubst tests/%.c,$(B)/t/%.o,$(wildcard tests/sim/lib/*.c)) $(LIBS)
	@mkdir -p $(@D) && $(CXX) $(LDFLAGS) -o $@ $(filter %.o,$^) $(ALLLIBS) $(JEMALLOC)
$(B)/fuzz/%.replay: $(B)/t/fuzz/fuzz_%.o $(B)/t/fuzz/replay.o $(LIBS)
	@mkdir -p $(@D) && $(CXX) $(LDFLAGS) -o $@ $(filter %.o,$^) $(ALLLIBS)
$(B)/bench/login: $(B)/t/unit/auth/token.o
$(B)/bench/%: $(B)/t/bench/%.o $(LIBS)
	@mkdir -p $(@D) && $(CXX) $(LDFLAGS) -o $@ $(filter %.o,$^) $(ALLLIBS) $(JEMALLOC)
build/libfuzzer/%: tests/fuzz/fuzz_%.c FORCE
	@mkdir -p $(@D) && $(MAKE) -s SAN=fuzzer-no-link,address,undefined CC=clang CXX=clang++ libs
	clang $(filter-out -Wmissing-prototypes $(TUNE),$(CFLAGS)) -Isrc -Itests -fsanitize=fuzzer,address,undefined -c $< -o $@.o
	clang++ -fsanitize=fuzzer,address,undefined $@.o -o $@ \
	  -Wl,--start-group build/san-fuzzer-no-link-address-undefined/lib*.a -Wl,--end-group $(SYSLIBS) -pthread
FORCE:


.PHONY: bench-versions bench-burst bench-log bench-kv bench-idle bench-idle-cluster chaos spread scale torture lab install install-daemon install-tools install-dev install-doc install-sbom dist deb rpm bench-peers all tests unit-programs tsan-programs sims tsan libs help clean check check-rules check-headers unit golden sim sim-long canaries release-check fuzz fuzz-million fuzz-replay fmt tidy bench install FORCE
libs: $(LIBS)
tests: $(UNITS) $(GOLDEN) $(SIMS) $(FUZZ:%=$(B)/fuzz/%.replay) ## build every test program
RUN     = scripts/ci/run-tests -j $(CORES)
unit: $(UNITS) ## run the unit tests
	@$(RUN) $^ scripts/ci/check-conformance
golden: $(GOLDEN) ## run the golden tests (REWRITE=1 updates them: read the diff)
	@$(RUN) $^
fuzz-replay: $(FUZZ:%=$(B)/fuzz/%.replay) ## run every decoder over its corpus and mutations of it
	@$(RUN) $^
fuzz: $(FUZZ:%=fuzz-%) ## fuzz each decoder for FUZZ_SECONDS (60)
fuzz-%: build/libfuzzer/%
	@mkdir -p build/corpus/$* tests/fuzz/corpus/$*
	$< -max_total_time=$${FUZZ_SECONDS:-60} -artifact_prefix=build/corpus/$*. -timeout=10 -rss_limit_mb=2048 build/corpus/$* tests/fuzz/corpus/$*
fuzz-million: $(FUZZ:%=million-%) ## each decoder gets a million random and mutated inputs
	@echo "$(words $^) passed, 0 failed"
million-%: build/libfuzzer/%
	@mkdir -p build/corpus/$* tests/fuzz/corpus/$*
	$< -runs=1000000 -artifact_prefix=build/corpus/$*. -timeout=10 -rss_limit_mb=2048 -print_final_stats=1 build/corpus/$* tests/fuzz/corpus/$*
sim: $(SIMS) ## some seeds of each simulator
	@scripts/ci/run-sim short $^
sims: $(SIMS)
# Long searches use their own build for this processor. It takes two minutes and simulates a fifth more.
sim-long: ## many seeds of each simulator (NODE_SEEDS=N, SEEDS=N, HOURS=N)
	@$(MAKE) -s B=$(B)/fast OPT='-O3 -march=native -flto=auto' sims
	@scripts/ci/run-sim long $(SIMS:$(B)/%=$(B)/fast/%)
release-check: all ## before a release, some hours: long searches, all of it under sanitizers, all canaries, the lab
	@TEST_TIMEOUT=28800 scripts/ci/run-tests "$(MAKE) -s sim-long" "scripts/ci/check-canaries" \
	  "$(MAKE) -s SAN=address,undefined check" "scripts/torture 100" "tests/e2e/chaos --minutes 60" \
	  "tests/e2e/run test_scale_to_five test_lost_node test_old_data" tests/lab/run "$(MAKE) -s fuzz-million"
canaries: all ## inject each fault of tests/sim/canaries into a copy of the sources: the simulators must find it
	@scripts/ci/check-canaries
unit-programs: $(UNITS) $(GOLDEN) $(FUZZ:%=$(B)/fuzz/%.replay)
# Modules with threads, whose unit tests also run under ThreadSanitizer (make SAN=thread tsan); their deadlines: tests/lib/slow.h.
THREADED := $(filter net http engine accounts cluster directory kv dist stores auth broker store_faults,$(notdir $(UNITS:.test=)))
tsan-programs: $(THREADED:%=$(B)/unit/%.test)
tsan: $(THREADED:%=$(B)/unit/%.test) ## the unit tests of the modules with threads
	@$(if $^,$(RUN) $^)
check: tests all ## unit, golden, fuzz corpora and simulators; add SAN=address,undefined or SAN=thread
	@$(RUN) $(SIMS:%="scripts/ci/run-sim short %") $(UNITS) $(GOLDEN) $(FUZZ:%=$(B)/fuzz/%.replay) scripts/ci/check-conformance
check-rules: ## layers, includes, names, pure modules, sizes
	@$(MAKE) -s --no-print-directory $(if $(findstring -j,$(MAKEFLAGS)),,-j$(CORES)) libs check-headers
	@scripts/ci/check-rules
check-headers: $(INCLUDE_PATHS) ## every header compiles alone
	@printf '%s\n' $(patsubst src/%,%,$(wildcard src/*/*.h src/*/*/*.h)) | TRY='$(CC) $(filter-out -MMD -MP -Werror,$(CFLAGS)) -Werror' \
	  xargs -P$(CORES) -n1 sh -c 'echo "#include \"$$0\"" | $$TRY -Ibuild/include/$$(dirname $$0 | tr / .) -fsyntax-only -xc - || exit 255'
bench-log: $(B)/bench/log ## the Raft log: proposals per fdatasync, latency, opening a log of 2 GiB
	$<
bench-kv: $(B)/bench/kv ## whole kv nodes: proposals per fdatasync, latency, ranges, idle, failover, split, snapshot, recovery
	$<
bench-idle: all ## memory and processor time of 20000 idle connections
	@scripts/bench/idle
.PHONY: bench-logins
bench-logins: all $(B)/bench/login ## processor time of logins and access checks; users on three nodes
	@$(B)/bench/login && scripts/bench/logins
bench-burst: all ## what a node keeps after 2000000 queued messages were delivered
	@scripts/bench/burst
.PHONY: bench-queue
bench-queue: all ## one session with COUNT=10000000 queued messages on NODES=3: memory, restart, drain rate, disk space, latency
	@scripts/bench/queue $(or $(COUNT),10000000) $(or $(NODES),3)
bench-idle-cluster: all ## processor time, memory and gossip of three idle nodes (NODES=50: of fifty)
	@scripts/bench/idle-cluster 60 $(or $(NODES),3)
bench-tables: $(B)/bench/dist $(B)/bench/retain $(B)/bench/inbox ## figures of the three tables: memory, time
	@for b in $^; do $$b || exit 1; done
fmt: ## format every source
	@clang-format -i $(wildcard src/*/*.[ch] src/*/*/*.[ch] tests/*/*.[ch] tests/*/*/*.[ch])
tidy: ## clang-tidy: functions over 70 lines, 8 parameters, nesting 4
	@scripts/ci/check-tidy
PREFIX  ?= /usr
LIBEXECDIR ?= $(PREFIX)/libexec
SBINDIR ?= $(PREFIX)/sbin
UNITDIR ?= /lib/systemd/system
DOCDIR  ?= $(PREFIX)/share/doc/bilrost
BASHDIR ?= $(PREFIX)/share/bash-completion/completions
DEVDOCDIR ?= $(PREFIX)/share/doc/bilrost-dev
ZSHDIR  ?= $(PREFIX)/share/zsh/vendor-completions
FISHDIR ?= $(PREFIX)/share/fish/vendor_completions.d
D        = $(DESTDIR)
UNIT    := systemd/bilrostd.service.in
DOCS    := $(wildcard docs/*.md)
TOOLMAN := bilrost-bench.1 bilrost-virtualcluster.1
PUT     := install -D -m 644
# $(call unit_text,FOR,I,ARGS,WANTED): a unit out of systemd/bilrostd.service.in
unit_text = sed -e '1,/^\[Unit\]/{/^\#/d}' -e 's|@FOR@|$(1)|;s|@I@|$(2)|g;s|@ARGS@|$(3)|;s|@WANTED@|$(4)|' $(UNIT)
build/systemd/bilrostd.service: $(UNIT)
	@mkdir -p $(@D) && $(call unit_text,,,,multi-user.target) >$@
build/systemd/bilrostd@.service: $(UNIT)
	@mkdir -p $(@D) && $(call unit_text, %i,-%i, -c /etc/bilrost-%i/bilrostd.conf -D data_dir=%S/bilrost-%i \
	  -D apiServerConfig.unixSocket=%t/bilrost-%i/api.sock,bilrost.target) >$@
UNITS_BUILT := build/systemd/bilrostd.service build/systemd/bilrostd@.service
install: install-daemon install-tools install-dev install-doc ## install into DESTDIR: daemon, tools, plugin header, documents
install-daemon: all $(UNITS_BUILT)
	install -D -m 755 $(B)/bilrostd $(D)$(SBINDIR)/bilrostd
	install -D -m 755 $(B)/bilrostctl $(D)$(PREFIX)/bin/bilrostctl
	$(B)/bilrostctl completion bash >$(B)/completion.bash && $(PUT) $(B)/completion.bash $(D)$(BASHDIR)/bilrostctl
	$(B)/bilrostctl completion zsh >$(B)/completion.zsh && $(PUT) $(B)/completion.zsh $(D)$(ZSHDIR)/_bilrostctl
	$(B)/bilrostctl completion fish >$(B)/completion.fish && $(PUT) $(B)/completion.fish $(D)$(FISHDIR)/bilrostctl.fish
	install -D -m 755 scripts/shipped/bilrost-setup $(D)$(SBINDIR)/bilrost-setup
	$(PUT) -t $(D)$(PREFIX)/share/bilrost/setup $(wildcard scripts/shipped/setup/*.sh)
	$(PUT) -t $(D)$(PREFIX)/share/bilrost/console $(wildcard console/*.*)
	$(PUT) -t $(D)$(PREFIX)/share/bilrost/console/pages $(wildcard console/pages/*.js)
	install -D -m 755 systemd/package-hook $(D)$(LIBEXECDIR)/bilrost/package-hook
	install -D -m 755 systemd/keepalived-hook $(D)$(LIBEXECDIR)/keepalived/bilrost
	$(PUT) systemd/apparmor $(D)$(PREFIX)/share/apparmor/extra-profiles/usr.sbin.bilrostd
	install -D -m 755 systemd/needrestart $(D)/etc/needrestart/restart.d/bilrostd.service
	install -D -m 640 etc/bilrostd.conf $(D)/etc/bilrost/bilrostd.conf
	$(PUT) -t $(D)$(UNITDIR) $(UNITS_BUILT) systemd/bilrost.target systemd/bilrostd.socket \
	  $(wildcard systemd/bilrost-*.service systemd/bilrost-*.timer)
	$(PUT) systemd/bilrost.sysusers $(D)$(PREFIX)/lib/sysusers.d/bilrost.conf
	$(PUT) systemd/bilrost.tmpfiles $(D)$(PREFIX)/lib/tmpfiles.d/bilrost.conf
	$(foreach m,$(filter-out $(TOOLMAN:%=docs/man/%),$(wildcard docs/man/*.[1-9])),$(call put_man,$(m)))
install-tools: all
	install -D -m 755 $(B)/bilrost-bench $(D)$(PREFIX)/bin/bilrost-bench
	install -D -m 755 scripts/shipped/virtualcluster $(D)$(PREFIX)/bin/bilrost-virtualcluster
	$(foreach m,$(filter $(TOOLMAN:%=docs/man/%),$(wildcard docs/man/*.[1-9])),$(call put_man,$(m)))
install-sbom: all # the SBOM of the programs, on the host that builds the packages
	scripts/package/sbom $(B)/bilrostd $(B)/bilrostctl >$(B)/sbom.json && $(PUT) $(B)/sbom.json $(D)$(PREFIX)/share/bilrost/sbom.spdx.json
define put_man
$(PUT) $(1) $(D)$(PREFIX)/share/man/man$(patsubst .%,%,$(suffix $(1)))/$(notdir $(1))

endef
install-dev:
	$(PUT) include/bilrost/plugin.h $(D)$(PREFIX)/include/bilrost/plugin.h
	$(PUT) -t $(D)$(DEVDOCDIR)/examples etc/examples/plugin/door.c
	mkdir -p build $(D)$(PREFIX)/share/pkgconfig
	sed 's|@PREFIX@|$(PREFIX)|;s|@VERSION@|$(VERSION)|;s|@ABI@|$(ABI)|' include/bilrost.pc.in >build/bilrost.pc
	$(PUT) build/bilrost.pc $(D)$(PREFIX)/share/pkgconfig/bilrost.pc
install-doc: # README, CONTRIBUTING and docs/ are installed in one directory, with examples/ below it: adapt their links
	$(PUT) -t $(D)$(DOCDIR) README.md CONTRIBUTING.md $(DOCS) docs/console.png
	sed -i -e 's|](docs/|](|g' -e 's|](\(\.\./\)\?etc/examples|](examples|g' -e 's|](\.\./\([A-Z]\)|](\1|g' \
	  $(addprefix $(D)$(DOCDIR)/,README.md CONTRIBUTING.md $(notdir $(DOCS)))
	$(if $(wildcard etc/examples),mkdir -p $(D)$(DOCDIR)/examples && cp -r etc/examples/. $(D)$(DOCDIR)/examples && rm -r $(D)$(DOCDIR)/examples/plugin)
dist: ## build/bilrost-VERSION.tar.gz from what is committed
	@mkdir -p build
	git archive --format=tar.gz --prefix=bilrost-$(VERSION)/ -o build/bilrost-$(VERSION).tar.gz HEAD
deb: ## Debian packages of what is committed, into build/deb
	scripts/package/build-deb
rpm: ## RPM packages of what is committed, into build/rpm
	scripts/package/build-rpm
lab: all ## the packages on hosts with systemd: install, cluster, faults, upgrades (root; LAB_ARGS="--short")
	@scripts/install-deps lab
	@tests/lab/run $(LAB_ARGS)
chaos: all ## real nodes are killed, restarted, paused, isolated: no live node is declared dead (MINUTES=60)
	@tests/e2e/chaos --minutes $${MINUTES:-60}
spread: all ## how long it takes until all of many real nodes know of a join, a rule, a death (NODES=50)
	@tests/e2e/spread --nodes $${NODES:-50}
scale: all ## under load three nodes become five and three again, and one that is lost is replaced
	@tests/e2e/run -v test_scale_to_five test_lost_node
torture: all ## three nodes, load, kills: nothing acknowledged may be lost (KILLS=10)
	@scripts/torture $${KILLS:-10}
bench-peers: all ## bilrostd beside the distribution's mosquitto, in one run
	@scripts/bench/peers
bench-versions: all ## three nodes of this version beside three of the one that is built in TREE=DIRECTORY
	@scripts/bench/versions $(TREE)
help: ## this list
	@awk -F':.*## ' '/^[a-z-]+:.*## /{printf "  %-14s %s\n",$$1,$$2}' $(firstword $(MAKEFILE_LIST))
clean: ## remove build/
	rm -rf build

-include Makefile.*.mk
-include $(wildcard $(addsuffix .d,$(basename $(foreach r,$(MODULES),$(call objects,$(r))))) $(B)/t/*.d $(B)/t/*/*.d $(B)/t/*/*/*.d)
