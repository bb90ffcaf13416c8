# Plugins and other programs that the cases of tests/e2e and tests/greedy load or run. Their runners build them with this file alone.
VPATH  := tests/e2e/programs etc/examples/plugin tests/lib tests/greedy
FLAGS  := -std=c2x -D_GNU_SOURCE= -Wall -Wextra -Werror -pthread -Iinclude
SHARED := door future leader_zone meter scripted sick_disk slow slow_disk stuck sums tenant wall_clock

all: $(SHARED:%=build/e2e/%.so) build/e2e/paho_client
build/e2e/leader_zone.so: LIBS := -ljansson
build/e2e/%.so: %.c include/bilrost/plugin.h
	mkdir -p $(@D) && cc $(FLAGS) -shared -fPIC -o $@ $< $(LIBS)
build/e2e/paho_client: paho_client.c
	mkdir -p $(@D) && cc -Wall -Werror -o $@ $< -lpaho-mqtt3cs
.PHONY: all
