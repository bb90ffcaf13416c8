# Tests.  tests/unit/<subsystem>/<module>/test_*.c make one program per module (store_faults and witness: a part above mocks);
# tests/golden/<module>.c plays tests/golden/<module>/*.txt;
# tests/sim/<name>.c is a simulator linked with tests/sim/lib/*.c instead of the modules it replaces;
# tests/fuzz/fuzz_*.c is a fuzzer, or with the replay main a test over its corpus.
TEST_INCLUDES := $(patsubst %/.,-I%,$(wildcard src/*/.)) -Itests
TCFLAGS = $(filter-out -Wmissing-prototypes,$(CFLAGS)) $(TEST_INCLUDES)
UNITS  := $(patsubst %,$(B)/unit/%.test,$(sort $(notdir $(patsubst %/,%,$(dir $(wildcard tests/unit/*/*/test_*.c))))))
GOLDEN := $(patsubst tests/golden/%.c,$(B)/golden/%.test,$(wildcard tests/golden/*.c))
SIM_NAMES := $(basename $(notdir $(wildcard tests/sim/*.c)))
# A sanitizer defines the same functions of the C library as the system of this simulator.
SIMS   := $(filter-out $(if $(SAN),$(B)/sim/mqtt),$(SIM_NAMES:%=$(B)/sim/%))
FUZZ   := $(patsubst tests/fuzz/fuzz_%.c,%,$(wildcard tests/fuzz/fuzz_*.c))
# Modules with threads, whose unit tests also run under ThreadSanitizer (make SAN=thread tsan); their deadlines: tests/lib/slow.h.
THREADED := $(filter net http engine accounts cluster directory kv dist stores auth broker store_faults,$(notdir $(UNITS:.test=)))
# Their tests need no module of a program, so these are not compiled for that sanitizer.
unit_libs = $(filter-out $(if $(filter $(1),$(THREADED)),$(patsubst %,$(B)/lib%.a,api node ctl bench connect)),$(LIBS))
# tests/support has code that several test programs link.
SUPPORT := $(B)/t/libsupport.a
$(SUPPORT): $(patsubst tests/%.c,$(B)/t/%.o,$(wildcard tests/support/*.c))
	@rm -f $@ && $(AR) qcs $@ $^
# gold needs half the time for a test program.
FAST_LINKER := $(if $(shell command -v ld.gold),-fuse-ld=gold)
CHECK_LIBS := -lcheck -lsubunit -lrt
ALLLIBS = $(FAST_LINKER) -Wl,--start-group $(filter %.a,$^) -Wl,--end-group $(SYSLIBS)
$(B)/t/%.o: tests/%.c
	@mkdir -p $(@D) && $(CC) $(TCFLAGS) -c $< -o $@
# Optimizing the code of these tests would take longer than running it.
$(B)/t/unit/%.o $(B)/t/golden/%.o: TCFLAGS += -O0 -U_FORTIFY_SOURCE $(LOW_OPT)
define unit
$(B)/unit/$(1).test: $$(patsubst tests/%.c,$(B)/t/%.o,$$(wildcard tests/unit/*/$(1)/*.c) tests/unit/main.c tests/unit/cert.c) \
    $(SUPPORT) $(call unit_libs,$(1))
	@mkdir -p $$(@D) && $$(CXX) $$(LDFLAGS) -o $$@ $$(filter %.o,$$^) $$(ALLLIBS) $(CHECK_LIBS)
endef
$(foreach u,$(notdir $(UNITS:.test=)),$(eval $(call unit,$(u))))
$(B)/golden/%.test: $(B)/t/golden/%.o $(patsubst tests/%.c,$(B)/t/%.o,$(wildcard tests/golden/lib/*.c)) $(SUPPORT) $(LIBS)
	@mkdir -p $(@D) && $(CXX) $(LDFLAGS) -o $@ $(filter %.o,$^) $(ALLLIBS)
# golden tests of gossip use the network of its simulator
$(B)/golden/gossip.test: $(B)/t/sim/lib/gossip_net.o $(B)/t/sim/lib/world.o
$(B)/sim/%: $(B)/t/sim/%.o $(patsubst tests/%.c,$(B)/t/%.o,$(wildcard tests/sim/lib/*.c)) $(SUPPORT) $(LIBS)
	@mkdir -p $(@D) && $(CXX) $(LDFLAGS) -o $@ $(filter %.o,$^) $(ALLLIBS) $(JEMALLOC)
# The simulator of whole nodes brings its own operating system. tests/sim/mqtt/seams.c, requests.c and system/disk.c replace these calls.
SIM_SEAMS := engine_fs_posix access unlink mkostemp pread pwrite statvfs flock stat fopen setmntent \
  engine_dir_open kv_new stores_new cluster_link_cast cluster_link_call kv_client_query kv_client_propose kv_client_propose_repeatable \
  kv_client_restore_begin kv_client_restore_put kv_client_route_of kv_store_has_damage kv_salvage_each kv_replica_view net_loop_post net_loop_turn_usec dist_index_match dist_filter_host_set \
  broker_targets_match stores_index_state_get
sim_objects = $(patsubst tests/%.c,$(B)/t/%.o,$(wildcard $(1:%=tests/sim/%/*.c)))
$(B)/t/sim/system/%.o: TCFLAGS += -U_FORTIFY_SOURCE
MQTT_SIM_OBJECTS := $(B)/t/sim/mqtt.o $(call sim_objects,mqtt clients model system)
link_mqtt_sim = mkdir -p $(@D) && $(CXX) $(LDFLAGS) $(SIM_SEAMS:%=-Wl,--wrap=%) -o $@ $(filter %.o,$^) $(ALLLIBS) $(JEMALLOC)
$(B)/sim/mqtt: $(MQTT_SIM_OBJECTS) $(SUPPORT) $(LIBS)
	@$(link_mqtt_sim)
$(B)/real-clients: $(call sim_objects,real clients model) $(B)/libbase.a
	@$(CC) $(LDFLAGS) -o $@ $^
$(B)/golden/model.test: $(call sim_objects,model)
$(B)/fuzz/%.replay: $(B)/t/fuzz/fuzz_%.o $(B)/t/fuzz/replay.o $(SUPPORT) $(LIBS)
	@mkdir -p $(@D) && $(CXX) $(LDFLAGS) -o $@ $(filter %.o,$^) $(ALLLIBS)
build/libfuzzer/%: tests/fuzz/fuzz_%.c FORCE
	@mkdir -p $(@D) && $(MAKE) -s SAN=fuzzer-no-link,address,undefined CC=clang CXX=clang++ libs support
	clang $(filter-out -Wmissing-prototypes $(TUNE),$(CFLAGS)) $(TEST_INCLUDES) -fsanitize=fuzzer,address,undefined -c $< -o $@.o
	clang++ -fsanitize=fuzzer,address,undefined $@.o -o $@ \
	  -Wl,--start-group build/san-fuzzer-no-link-address-undefined/lib*.a build/san-fuzzer-no-link-address-undefined/t/libsupport.a -Wl,--end-group $(SYSLIBS) -pthread

support: $(SUPPORT)
tests: $(UNITS) $(GOLDEN) $(SIMS) $(FUZZ:%=$(B)/fuzz/%.replay) ## build every test program
RUN     = scripts/ci/run-tests -j $(CORES)
# These tests wait for more than a minute. They start first, so that others use the processors meanwhile.
WAITING := $(B)/unit/kv.test $(B)/unit/cluster.test
run_with_units = scripts/ci/run-tests -j $$(($(CORES) + 2)) $(WAITING) $(filter-out $(WAITING),$(1))
unit: $(UNITS) ## run the unit tests
	@$(call run_with_units,$^ scripts/ci/check-conformance)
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
# The linker cannot redirect the calls of SIM_SEAMS in such a build.
FAST_SIMS := $(patsubst $(B)/%,$(B)/fast/%,$(filter-out $(B)/sim/mqtt,$(SIMS)))
sim-long: $(B)/sim/mqtt ## many seeds of each simulator (NODE_SEEDS=N, SEEDS=N, HOURS=N)
	@$(MAKE) -s B=$(B)/fast OPT='-O3 -march=native -flto=auto' $(FAST_SIMS)
	@scripts/ci/run-sim long $(FAST_SIMS) $(B)/sim/mqtt
# Without optimization, each branch of the source is one of the program. The other modules are those of the usual build.
COVERED := broker stores directory
sim-coverage: build/sim/mqtt ## list the branches of broker, stores and directory that a search does not reach (MINUTES=30)
	@$(MAKE) -s -j$(CORES) B=build/coverage OPT='-O0 --coverage $(LOW_OPT)' FORTIFY= $(COVERED:%=build/coverage/lib%.a)
	@$(MAKE) -s build/coverage/mqtt
	@find build/coverage -name '*.gcda' -delete
	@seq $(CORES) | xargs -P0 -I{} build/coverage/mqtt --seeds {}000000 1000000 --keep-going \
	  --seconds $$(($${MINUTES:-30} * 60)) >build/coverage/findings || echo "the search has findings: build/coverage/findings"
	@scripts/ci/list-unreached $(COVERED:%=build/coverage/%)
build/coverage/mqtt: $(MQTT_SIM_OBJECTS) $(SUPPORT) $(filter-out $(COVERED:%=$(B)/lib%.a),$(LIBS)) $(COVERED:%=build/coverage/lib%.a)
	@$(link_mqtt_sim) --coverage -Wl,--undefined=__gcov_dump
release-check: all ## before a release, some hours: the full suite, long searches, simulators under sanitizers, the whole lab
	@TEST_TIMEOUT=28800 scripts/ci/run-tests "scripts/check all" "$(MAKE) -s sim-long" \
	  "$(MAKE) -s SAN=address,undefined check" "scripts/torture 100" scripts/soak "tests/e2e/chaos --minutes 60" \
	  "$(MAKE) -s check-greedy" \
	  tests/lab/run "tests/lab/run --trixie" "$(MAKE) -s fuzz-million" \
	  "tests/lab/run --rpm" "$(MAKE) -s container-check" scripts/ci/check-arm64 scripts/ci/check-newest \
	  scripts/ci/check-oldest
check-greedy: all ## one client, stranger or operator goes to the limits: no node or other tenant may suffer (MINUTES=30)
	@tests/greedy/run --seconds $$(($${MINUTES:-30} * 60)) $(GREEDY_ARGS)
check-arm64: ## the packages for arm64 under qemu-user, also in a cluster with nodes of this host (root)
	@scripts/ci/check-arm64
check-newest: ## a build with the newest gcc, libconfig and OpenSSL of conda-forge, and Fedora's hardening flags
	@scripts/ci/check-newest
check-oldest: ## a build with gcc 11 and old headers, as on RHEL 9 and Ubuntu 22.04
	@scripts/ci/check-oldest
canaries: all ## inject each fault of tests/sim/canaries into a copy of the sources: the simulators must find it
	@scripts/ci/check-canaries
unit-programs: $(UNITS) $(GOLDEN) $(FUZZ:%=$(B)/fuzz/%.replay)
tsan-programs: $(THREADED:%=$(B)/unit/%.test)
tsan: $(THREADED:%=$(B)/unit/%.test) ## the unit tests of the modules with threads
	@$(call run_with_units,$^)
check: tests all ## unit, golden, fuzz corpora and simulators; add SAN=address,undefined or SAN=thread
	@$(call run_with_units,$(SIMS:%="scripts/ci/run-sim short %") $(UNITS) $(GOLDEN) $(FUZZ:%=$(B)/fuzz/%.replay) \
	  scripts/ci/check-conformance)

# The simulators and the modules with threads take longest, so they begin.
QUICK_FIRST := $(THREADED:%=$(B)/unit/%.test)
check-quick: unit-programs $(SIMS)
	@$(call run_with_units,$(SIMS:%="scripts/ci/run-sim quick %") $(QUICK_FIRST) \
	  $(filter-out $(QUICK_FIRST),$(UNITS)) $(GOLDEN) $(FUZZ:%=$(B)/fuzz/%.replay))
check-units: unit-programs
	@$(call run_with_units,$(UNITS) $(GOLDEN) $(FUZZ:%=$(B)/fuzz/%.replay))

# Real nodes.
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
soak: all ## 30 minutes with all features, a rolling upgrade and all faults: nothing may be lost or grow (root)
	@scripts/soak

FORCE:
.PHONY: FORCE soak support tests unit golden fuzz-replay fuzz fuzz-million sim sims sim-long sim-coverage release-check check-greedy check-arm64 check-newest check-oldest canaries unit-programs \
  tsan-programs tsan check check-quick check-units lab chaos spread scale torture
-include $(wildcard $(B)/t/*.d $(B)/t/*/*.d $(B)/t/*/*/*.d $(B)/t/unit/*/*/*.d)
