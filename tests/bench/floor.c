/* floor PORT [DIRECTORY]: the least that a broker can do for the load of scripts/bench/fleet.
 * SPDX-License-Identifier: Apache-2.0
 *
 * One thread reads all sockets in the ticks of net/pace.h, acknowledges each PUBLISH, and copies it
 * to the subscribers in turn.  It stores, matches and checks nothing, and understands only what
 * bilrost-bench sends with MQTT 5: packets that are shorter than 128 bytes and arrive whole.
 *
 * With a directory, three threads share the clients and act as nodes.  In each tick they exchange
 * the messages of one Raft entry over TCP, and sync it to a file each before they acknowledge. */
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/buf.h"
#include "base/must.h"
#include "net/clock.h"
#include "net/pace.h"

#define NODES 3
#define SUBSCRIBERS_MAX 64
#define EVENTS_MAX 1024
#define READ_BYTES 65536
#define LOG_BYTES (8 << 20)

struct output {
    int fd;
    struct buf bytes;
};

static struct {
    pthread_mutex_t mutex;
    struct output subscriber[SUBSCRIBERS_MAX];
    unsigned count, message_count;
} group = {.mutex = PTHREAD_MUTEX_INITIALIZER};

struct node {
    bool is_leader;
    int listener, poll_fd, log_fd;
    off_t log_at;
    int peer[NODES - 1]; /* the followers, or the leader */
    unsigned peer_count;
    struct buf entry; /* the PUBLISH packets of this tick */
    struct output reply[EVENTS_MAX];
};

static void flush(struct output *o)
{
    if (o->bytes.n > 0)
        (void)send(o->fd, o->bytes.p, o->bytes.n, MSG_NOSIGNAL);
    o->bytes.n = 0;
}

/* ---- clients ---- */

static void set_subscribed(int fd, bool is_subscribed)
{
    pthread_mutex_lock(&group.mutex);
    for (unsigned i = 0; i < group.count; i++)
        if (group.subscriber[i].fd == fd)
            group.subscriber[i].fd = group.subscriber[--group.count].fd;
    if (is_subscribed && group.count < SUBSCRIBERS_MAX)
        group.subscriber[group.count++].fd = fd;
    pthread_mutex_unlock(&group.mutex);
}

static void handle_packet(struct node *n, struct output *reply, const uint8_t *p)
{
    if (p[0] == 0x10) {
        buf_put(&reply->bytes, "\x20\x03\0\0\0", 5);
    } else if (p[0] == 0x82) {
        buf_put(&reply->bytes, (uint8_t[]){0x90, 4, p[2], p[3], 0, 1}, 6);
        set_subscribed(reply->fd, true);
    } else if (p[0] == 0x32) {
        const uint8_t *id = p + 4 + p[3];
        buf_put(&reply->bytes, (uint8_t[]){0x40, 2, id[0], id[1]}, 4);
        buf_put(&n->entry, p, 2u + p[1]);
    }
}

static void handle_input(struct node *n, struct output *reply)
{
    uint8_t in[READ_BYTES];
    ssize_t len = recv(reply->fd, in, sizeof in, 0);
    for (ssize_t at = 0; at + 2 <= len && at + 2 + in[at + 1] <= len; at += 2 + in[at + 1])
        handle_packet(n, reply, in + at);
    if (len > 0)
        return;
    set_subscribed(reply->fd, false);
    close(reply->fd);
}

static void deliver(struct buf *entry)
{
    pthread_mutex_lock(&group.mutex);
    for (uint8_t *p = entry->p; group.count > 0 && p < entry->p + entry->n; p += 2 + p[1]) {
        unsigned number = group.message_count++;
        uint8_t *id = p + 4 + p[3];
        id[0] = (uint8_t)(number % 255 + 1);
        id[1] = (uint8_t)(number / 255);
        buf_put(&group.subscriber[number % group.count].bytes, p, 2u + p[1]);
    }
    for (unsigned i = 0; i < group.count; i++)
        flush(&group.subscriber[i]);
    pthread_mutex_unlock(&group.mutex);
}

/* ---- replication ---- */

/* No packet begins with the byte 0, which ends a message between nodes. */
static void send_to_peers(const struct node *n, struct buf *packets)
{
    buf_put_u8(packets, 0);
    for (unsigned i = 0; i < n->peer_count; i++)
        must(send(n->peer[i], packets->p, packets->n, 0) == (ssize_t)packets->n);
    packets->n--;
}

static bool has_end(const struct buf *b, size_t at)
{
    while (at + 1 < b->n)
        at += 2u + b->p[at + 1];
    return at < b->n && b->p[at] == 0;
}

static void receive_from_peers(const struct node *n, struct buf *packets)
{
    for (unsigned i = 0; i < n->peer_count; i++) {
        for (size_t from = packets->n; !has_end(packets, from);) {
            ssize_t len = recv(n->peer[i], buf_reserve(packets, READ_BYTES), READ_BYTES, 0);
            must(len > 0);
            packets->n += (size_t)len;
        }
        packets->n--;
    }
}

static void sync_entry(struct node *n)
{
    if (n->entry.n == 0)
        return;
    must(pwrite(n->log_fd, n->entry.p, n->entry.n, n->log_at) == (ssize_t)n->entry.n);
    must(fdatasync(n->log_fd) == 0);
    n->log_at = (n->log_at + (off_t)n->entry.n) % LOG_BYTES;
}

/* A follower sends its packets and gets those of all nodes. */
static void exchange(const struct node *n, struct buf *packets)
{
    if (n->is_leader)
        receive_from_peers(n, packets);
    send_to_peers(n, packets);
    if (n->is_leader)
        return;
    packets->n = 0;
    receive_from_peers(n, packets);
}

/* ---- nodes ---- */

static void watch(int poll_fd, int fd)
{
    struct epoll_event e = {.events = EPOLLIN, .data.fd = fd};
    must(epoll_ctl(poll_fd, EPOLL_CTL_ADD, fd, &e) == 0);
}

static void run_tick(struct node *n, struct buf *nothing)
{
    struct epoll_event ready[EVENTS_MAX];
    int count = epoll_wait(n->poll_fd, ready, EVENTS_MAX, 0);
    n->entry.n = 0;
    for (int i = 0; i < count; i++) {
        n->reply[i].fd = ready[i].data.fd;
        if (ready[i].data.fd != n->listener)
            handle_input(n, &n->reply[i]);
        else
            for (int fd; (fd = accept(n->listener, NULL, NULL)) >= 0;)
                watch(n->poll_fd, fd);
    }
    if (n->peer_count > 0) {
        exchange(n, &n->entry);
        sync_entry(n);
        exchange(n, nothing); /* the answers to the leader, and its commit */
    }
    for (int i = 0; i < count; i++)
        flush(&n->reply[i]);
    if (n->is_leader)
        deliver(&n->entry);
}

/* A node that has missed a tick does not wait for the next one. */
static void *node_main(void *arg)
{
    struct buf nothing = {0};
    for (usec_t tick = 0;;) {
        usec_t now = net_clock_now(), next = now - now % NET_PACE_TICK_USEC + NET_PACE_TICK_USEC;
        bool is_late = now >= tick + NET_PACE_TICK_USEC;
        if (!is_late)
            usleep((useconds_t)(next - now));
        tick = is_late ? next - NET_PACE_TICK_USEC : next;
        run_tick(arg, &nothing);
    }
    return NULL;
}

static int tcp_socket(int flags)
{
    int one = 1, fd = socket(AF_INET, SOCK_STREAM | flags, 0);
    must(setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &one, sizeof one) == 0);
    must(setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one) == 0);
    return fd;
}

static int listen_at(uint16_t port, int flags)
{
    struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int fd = tcp_socket(flags);
    must(bind(fd, (struct sockaddr *)&address, sizeof address) == 0);
    must(listen(fd, SOMAXCONN) == 0);
    return fd;
}

static void connect_nodes(struct node *leader, struct node *follower)
{
    struct sockaddr_in address;
    int listener = listen_at(0, 0), fd = tcp_socket(0);
    must(getsockname(listener, (struct sockaddr *)&address, &(socklen_t){sizeof address}) == 0);
    must(connect(fd, (struct sockaddr *)&address, sizeof address) == 0);
    follower->peer[follower->peer_count++] = fd;
    leader->peer[leader->peer_count++] = accept(listener, NULL, NULL);
    close(listener);
}

/* The file is written in advance, so that a sync changes no metadata. */
static int create_log(const char *directory, unsigned index)
{
    static const uint8_t page[4096];
    struct buf path = {0};
    buf_printf(&path, "%s/log%u", directory, index);
    int fd = open((const char *)path.p, O_WRONLY | O_CREAT, 0600);
    for (size_t at = 0; at < 2 * (size_t)LOG_BYTES; at += sizeof page)
        must(write(fd, page, sizeof page) == sizeof page);
    must(fsync(fd) == 0);
    buf_deinit(&path);
    return fd;
}

int main(int argc, char **argv)
{
    static struct node node[NODES] = {{.is_leader = true}};
    must(argc == 2 || argc == 3);
    unsigned count = argc == 3 ? NODES : 1;
    for (unsigned i = 0; i < count && count > 1; i++) {
        node[i].log_fd = create_log(argv[2], i);
        if (i > 0)
            connect_nodes(&node[0], &node[i]);
    }
    for (unsigned i = count; i-- > 0;) {
        pthread_t thread;
        node[i].poll_fd = epoll_create1(0);
        node[i].listener = listen_at((uint16_t)strtoul(argv[1], NULL, 10), SOCK_NONBLOCK);
        watch(node[i].poll_fd, node[i].listener);
        must(i == 0 || pthread_create(&thread, NULL, node_main, &node[i]) == 0);
    }
    node_main(&node[0]);
}
