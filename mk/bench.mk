# Benchmarks: the programs of tests/bench, and the scripts of scripts/bench.
$(B)/bench/login: $(B)/t/unit/mqtt-broker/auth/token.o
$(B)/bench/devices: $(B)/t/bench/tls_client.o
$(B)/bench/shapes: $(B)/t/bench/shapes/client.o
$(B)/bench/disk.so: tests/bench/shapes/disk.c
	@mkdir -p $(@D) && $(CC) -std=c2x -D_GNU_SOURCE -O2 -Wall -Wextra -shared -fPIC -o $@ $<
$(B)/bench/%: $(B)/t/bench/%.o $(SUPPORT) $(LIBS)
	@mkdir -p $(@D) && $(CXX) $(LDFLAGS) -o $@ $(filter %.o,$^) $(ALLLIBS) $(JEMALLOC)

bench-log: $(B)/bench/log ## the Raft log: proposals per fdatasync, latency, opening a log of 2 GiB
	$<
bench-kv: $(B)/bench/kv ## whole kv nodes: proposals per fdatasync, latency, ranges, idle, failover, split, snapshot, recovery
	$<
bench-items: all ## memory and processor time per subscription, session, retained topic and connection
	@scripts/bench/items
bench-growth: all ## a publish with ten times the subscriptions; each packet, route, page and failure with 100000 and 1000000 devices
	@scripts/bench/items --growth && scripts/bench/fleet
bench-failover: all ## how long clients wait when one of three nodes is killed, hangs, is cut off or is sick (root)
	@scripts/bench/crash && scripts/bench/failover
bench-return: all $(B)/bench/devices ## how DEVICES=15000 with TLS return after a kill, a stop and a power cut; their cost beside mosquitto
	@scripts/bench/return $(DEVICES)
bench-sites: all ## latency with 2 to 90 ms between three nodes (root)
	@scripts/bench/sites
bench-tables: $(B)/bench/dist $(B)/bench/retain $(B)/bench/inbox ## figures of the three tables: memory, time
	@for b in $^; do $$b || exit 1; done
bench-memory: all ## resident memory of a node per connection, subscription, session and retained topic
	@scripts/bench/memory
bench-idle: all ## memory and processor time of 20000 idle connections
	@scripts/bench/idle
bench-idle-cluster: all ## processor time, memory and gossip of three idle nodes (NODES=50: of fifty)
	@scripts/bench/idle-cluster 60 $(or $(NODES),3)
bench-logins: all $(B)/bench/login ## processor time of logins and access checks; users on three nodes
	@$(B)/bench/login && scripts/bench/logins
bench-import: all ## converting and importing 100000 users
	@scripts/bench/import
bench-burst: all ## what a node keeps after 2000000 queued messages were delivered
	@scripts/bench/burst
bench-queue: all ## one session with COUNT=10000000 queued messages on NODES=3: memory, restart, drain rate, disk space, latency
	@scripts/bench/queue $(or $(COUNT),10000000) $(or $(NODES),3)
bench-backlog: all ## written bytes, fill and drain of large backlogs, beside release d685ea38 and nats-server
	@scripts/bench/backlog
bench-overload: all ## twice and ten times the capacity of three nodes: throughput, latency of light clients, memory
	@scripts/bench/overload
bench-records: all ## what short TLS records cost in a fan-out
	scripts/bench/records

bench-broadcast: all ## commands for 100000 and 1000000 stored sessions on three nodes, and a firmware for 15000 readers with TLS
	@scripts/bench/broadcast
bench-recovery: all ## a queue of MB=500 megabytes under load: time, memory and disk space to replace a node, back up, restore and drain
	@MB=$(MB) TMPDIR=$${TMPDIR:-/var/tmp} TEST_TIME_SCALE=$${TEST_TIME_SCALE:-10} tests/e2e/run -v --workers 0 test_recovery_speed
bench-scrub: all ## the latency of clients while three nodes scrub a queue of MB=5000 megabytes
	@MB=$(MB) TMPDIR=$${TMPDIR:-/var/tmp} TEST_TIME_SCALE=$${TEST_TIME_SCALE:-10} tests/e2e/run -v --workers 0 test_scrub_speed
bench-connect: all ## messages per second of each connector on three nodes, and the bridge beside that of mosquitto
	@tests/kafka/get
	@tests/e2e/run -v -j 1 test_speed_of
bench-mapping: $(B)/bench/mapping ## processor time for five fields of a payload of 256 bytes
	@$<
bench-targets: all ## the times that cases of tests/e2e and tests/console measure, beside their targets
	@tests/e2e/run -v -j 1 --only targets && tests/console/run -v --only targets test_
bench-shapes: all $(B)/bench/shapes $(B)/bench/disk.so ## dashboards, requests, sleepy devices, large payloads and rules, beside mosquitto and earlier releases
	@scripts/bench/shapes
bench-instructions: all ## instructions for a message on the main paths, beside the last release (valgrind)
	@scripts/bench/instructions
bench-peers: all ## bilrostd beside the distribution's mosquitto, in one run
	@scripts/bench/peers
bench-cost: all ## processor time and written bytes from idle to 30000 messages/s; a fleet, a group, subscriptions and a will beside mosquitto
	@scripts/bench/curve; curve=$$?; scripts/bench/cost && exit $$curve
bench-scaling: all ## processor time per message of the busiest node, with 1, 3, 6 and 9 nodes
	@scripts/bench/scaling
bench-versions: all ## three nodes of this version beside three of the one that is built in TREE=DIRECTORY
	@scripts/bench/versions $(TREE)

.PHONY: bench-records bench-mapping bench-log bench-kv bench-tables bench-memory bench-idle bench-idle-cluster bench-logins bench-burst bench-queue bench-connect \
  bench-broadcast bench-import bench-backlog bench-overload bench-recovery bench-scrub bench-targets bench-peers bench-cost bench-scaling bench-versions bench-items bench-growth bench-failover bench-return bench-sites
