/* A simulated operating system for several hosts: time, threads, sockets and disks.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The program defines the functions of the C library that reach the kernel, so the product, libevent
 * and LevelDB run unchanged. Each of their threads is a coroutine. Only one runs at a time, and the seed
 * decides which. Code outside these threads, such as the clients, runs in events, and there the same
 * functions reach the real kernel. */
#pragma once

#include "base/heap.h"
#include "base/list.h"
#include "base/rng.h"
#include "base/str.h"
#include "base/usec.h"

#define SYS_HOST_MAX 6u

/* ---- time ---- */

struct sys_event {
    struct heap_node node;
    void (*fn)(struct sys_event *event);
};

usec_t sys_now(void);

/* Moves the event if it is set. USEC_NEVER cancels it. */
void sys_event_set(struct sys_event *event, usec_t at);
bool sys_event_is_set(const struct sys_event *event);

void sys_run_until(usec_t at);

/* A hash of the times of all events so far. Two runs are the same if it is. */
uint64_t sys_trace(void);
uint64_t sys_event_count(void);

/* ---- hosts ---- */

struct sys_conf {
    uint64_t seed;
    size_t socket_bytes;     /* of each buffer of a TCP socket */
    usec_t sync_usec;        /* the longest sync of a healthy disk */
    uint32_t preemption_ppm; /* chance that a thread loses its processor at sys_preempt */
};

struct sys_host {
    unsigned index;
    bool is_off;
    usec_t booted_at;
    int64_t wall_error;  /* of its wall clock */
    usec_t paused_until; /* its process does not run before; its kernel does */
    usec_t disk_hangs_until, disk_extra_usec;
    uint32_t
        temporary_bytes_max; /* of a temporary file; 0: no limit. With 1, none can be created */
    struct engine_fs_mem *disk;
    struct sys_process *process; /* NULL: none */
    uint64_t process_count;      /* so far */
};

void sys_init(const struct sys_conf *conf);
struct sys_host *sys_host(unsigned index);

/* Host i has the address 10.0.0.i+1, here in the byte order of the machine. */
static inline uint32_t sys_host_address(unsigned index)
{
    return 0x0A000001u + index;
}

/* Switches the host on if it is off. The process ends when `main` returns. */
void sys_process_start(struct sys_host *host, void *(*main)(void *arg), void *arg);

/* In a thread: a descriptor that becomes readable at sys_process_signal, as one for SIGTERM does. */
int sys_signal_fd(void);
void sys_process_signal(struct sys_host *host);

/* As SIGKILL does. The memory of the process is not freed. */
void sys_process_kill(struct sys_host *host);

/* Its connections fall silent, and each sector that was not synced stays with this chance. */
void sys_host_power_off(struct sys_host *host, uint32_t keep_ppm);

void sys_disk_put(struct sys_host *host, const char *dir, const char *name, struct str content);

/* In a thread: other threads may run now for a while. `weight` multiplies the chance. */
void sys_preempt(uint32_t weight);

/* The same until the condition holds, but for less than the second that counts as a failure. A process does so
 * too seldom to make its node sick. */
void sys_preempt_until(bool (*is_done)(const void *arg), const void *arg);

/* ---- the network ---- */

/* What happens to the packets from one host to another. */
struct sys_path {
    usec_t delay; /* each connection has between this and twice as much */
    usec_t
        jitter; /* now and then a segment takes up to this much longer, and holds up its connection */
    usec_t skew;            /* each connection is always late by its own part of this */
    uint32_t loss_ppm;      /* TCP repeats these packets */
    uint64_t bytes_per_sec; /* 0: no limit */
    size_t packet_max;      /* larger packets are lost; 0: no limit */
    bool drops_tcp, drops_udp, drops_new_connections, refuses_connections;
};

struct sys_path *sys_path(unsigned from, unsigned to);

#define SYS_ALL_CONNECTIONS UINT64_MAX

/* One connection from a host to a peer, chosen by `pick`, transmits nothing until then. With `resets`,
 * both ends then get a reset, as when a firewall has forgotten it. */
void sys_connection_stall(unsigned host, unsigned peer, uint64_t pick, usec_t until, bool resets);

/* Both ends of the connections that a host has opened to a peer get a reset. */
void sys_connections_reset(unsigned host, unsigned peer);

/* Half of the connections between the hosts stall, each direction for its own part of this time. */
void sys_connections_clog(unsigned host, unsigned peer, usec_t usec);

/* ---- TCP for code that runs in events ---- */

struct sys_socket;

/* `changed` runs in an event of its own after input, the end of the connection, or its opening. */
struct sys_socket *sys_socket_connect(unsigned from, unsigned to, uint16_t port,
                                      struct sys_event *changed);

bool sys_socket_is_open(const struct sys_socket *s);

/* Takes all bytes, and ignores the window of the peer. */
void sys_socket_write(struct sys_socket *s, struct str bytes);

/* As recv: the number of bytes, 0 at the end, or -errno. */
ssize_t sys_socket_read(struct sys_socket *s, void *out, size_t cap);

enum sys_close {
    SYS_CLOSE_ORDERLY, /* but with a reset if input is unread, or arrives later */
    SYS_CLOSE_RESET,
    SYS_CLOSE_SILENT, /* as when the device loses its power */
};

void sys_socket_close(struct sys_socket *s, enum sys_close how);
