/* The sockets of the simulated system.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/system/kernel.h"

#define SYS_SEGMENT_BYTES 1448u

/* A socket is never freed: its peer and its packets may still refer to it. */
struct sys_socket {
    struct sys_file file;
    struct list link; /* of the bound sockets, or of the connections */
    bool is_udp, is_listening;
    unsigned host, peer_host;
    uint16_t port, peer_port;
    struct rng rng;
    struct list waiting;       /* connections for accept, or datagrams */
    struct sys_event *changed; /* of an owner that runs in events */

    /* The rest is for a TCP connection. */
    struct list in_backlog;
    struct sys_socket *peer; /* NULL until the first packet has arrived there */
    uint32_t delay_permille; /* more than that of its path */
    uint32_t skew_halvings;  /* of the skew of its path */
    bool is_open;
    bool is_closed;    /* by its owner */
    bool is_forgotten; /* by its kernel, which answers each packet with a reset */
    bool is_silent;    /* it answers nothing */
    bool ignores_window, closes_with_reset;
    bool has_sent_end, has_received_end;
    int error; /* that the owner has yet to get */

    struct buf in;
    size_t in_used;

    struct list segments;      /* that have not arrived */
    struct sys_event transmit; /* of the first one, or of a repetition */
    struct sys_event reset;    /* by a fault */
    uint64_t written_bytes, arrived_bytes, acked_bytes;
    usec_t written_at; /* of the last data, or when the kernel has accepted the connection */
    usec_t retry_usec, failing_since, stalled_until, timeout_usec;
};

/* ---- sockets.c ---- */

struct sys_socket *sys_socket_new(unsigned host, bool is_udp);
struct sys_socket *sys_socket_bound(unsigned host, uint16_t port, bool is_udp);
void sys_socket_changed(struct sys_socket *s);

/* ---- tcp.c ---- */

void sys_tcp_connect(struct sys_socket *s, unsigned host, uint16_t port);
uint32_t sys_tcp_events(const struct sys_socket *s);
ssize_t sys_tcp_peek(struct sys_socket *s, void *out, size_t cap);
ssize_t sys_tcp_send(struct sys_socket *s, const void *bytes, size_t n);
void sys_tcp_shutdown(struct sys_socket *s);
void sys_tcp_power_off(struct sys_socket *s);

/* ---- udp.c ---- */

void sys_udp_send(struct sys_socket *s, unsigned host, uint16_t port, struct str bytes);
ssize_t sys_udp_receive(struct sys_socket *s, void *out, size_t cap, unsigned *out_host,
                        uint16_t *out_port);
