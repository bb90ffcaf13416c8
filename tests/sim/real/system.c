/* Implements system.h with poll.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/real/system.h"

#include <errno.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <time.h>
#include <unistd.h>

#include "base/buf.h"
#include "base/mem.h"

#define SOCKETS_MAX 64u
#define WAIT_USEC_MAX (50 * USEC_MSEC)

struct sys_socket {
    struct list link;
    struct sys_event *changed;
    struct buf out;
    int fd, error;
    bool is_open;
    bool
        has_news; /* its owner knows, but has not read all. A client that stalls does so for seconds */
};

static const struct sockaddr_in *addresses;
static void (*before)(void);
static struct list sockets = {&sockets, &sockets};
static struct heap events;
static usec_t began_at;

/* ---- time ---- */

/* No two lines of a history get the same time, as the model would take either for the earlier one. */
usec_t sys_now(void)
{
    static usec_t last;
    struct timespec t;
    must(clock_gettime(CLOCK_MONOTONIC, &t) == 0);
    last = usec_max(last + 1, (usec_t)t.tv_sec * USEC_SEC + (usec_t)t.tv_nsec / 1000);
    return last - began_at;
}

void real_system_init(const struct sockaddr_in *nodes, void (*before_events)(void))
{
    addresses = nodes;
    before = before_events;
    began_at = sys_now();
}

void sys_event_set(struct sys_event *event, usec_t at)
{
    if (at == USEC_NEVER)
        heap_del(&events, &event->node);
    else
        heap_put(&events, &event->node, at);
}

/* ---- sockets ---- */

struct sys_socket *sys_socket_connect(unsigned from, unsigned to, uint16_t port,
                                      struct sys_event *changed)
{
    (void)from, (void)port;
    struct sys_socket *s = mem_new(sizeof *s);
    *s = (struct sys_socket){.changed = changed,
                             .fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0)};
    must(s->fd >= 0 && setsockopt(s->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)) == 0);
    list_push_back(&sockets, &s->link);

    const struct sockaddr *address = (const struct sockaddr *)&addresses[to];
    if (connect(s->fd, address, sizeof addresses[to]) != 0 && errno != EINPROGRESS) {
        s->error = errno;
        sys_event_set(changed, sys_now());
    }
    return s;
}

bool sys_socket_is_open(const struct sys_socket *s)
{
    return s->is_open;
}

/* After a failure the next read reports the end, behind the input that came before it. */
static void flush(struct sys_socket *s)
{
    ssize_t n = s->out.n > 0 ? send(s->fd, s->out.p, s->out.n, MSG_NOSIGNAL) : 0;
    if (n > 0)
        buf_drop(&s->out, (size_t)n);
    else if (n < 0 && errno != EAGAIN)
        s->out.n = 0;
}

void sys_socket_write(struct sys_socket *s, struct str bytes)
{
    buf_put_str(&s->out, bytes);
    flush(s);
}

ssize_t sys_socket_read(struct sys_socket *s, void *out, size_t cap)
{
    s->has_news = false;
    if (!s->is_open)
        return s->error != 0 ? -s->error : -EAGAIN;

    ssize_t n = recv(s->fd, out, cap, 0);
    return n >= 0 ? n : -errno;
}

/* A silent end keeps the descriptor until the process ends. */
void sys_socket_close(struct sys_socket *s, enum sys_close how)
{
    const struct linger at_once = {.l_onoff = 1};
    if (how == SYS_CLOSE_RESET)
        must(setsockopt(s->fd, SOL_SOCKET, SO_LINGER, &at_once, sizeof at_once) == 0);
    if (how != SYS_CLOSE_SILENT)
        close(s->fd);

    list_del(&s->link);
    buf_deinit(&s->out);
    mem_free(s);
}

static void socket_update(struct sys_socket *s, short what)
{
    if (!s->is_open && s->error == 0) {
        must(getsockopt(s->fd, SOL_SOCKET, SO_ERROR, &s->error, &(socklen_t){sizeof(int)}) == 0);
        s->is_open = s->error == 0;
    } else if (what == POLLOUT) {
        flush(s);
        return;
    }
    s->has_news = true;
    sys_event_set(s->changed, sys_now());
}

static void sockets_wait(usec_t usec)
{
    struct pollfd fd[SOCKETS_MAX];
    struct sys_socket *owner[SOCKETS_MAX];
    nfds_t count = 0;
    list_each_item (s, &sockets, struct sys_socket, link) {
        if (s->has_news)
            continue;
        must(count < SOCKETS_MAX);
        bool writes = !s->is_open || s->out.n > 0;
        owner[count] = s;
        fd[count++] = (struct pollfd){s->fd, writes ? POLLIN | POLLOUT : POLLIN, 0};
    }

    const struct timespec timeout = {.tv_nsec = (long)usec_min(usec, WAIT_USEC_MAX) * 1000};
    if (ppoll(fd, count, &timeout, NULL) <= 0)
        return;
    for (nfds_t i = 0; i < count; i++)
        if (fd[i].revents != 0)
            socket_update(owner[i], fd[i].revents);
}

void sys_run_until(usec_t at)
{
    while (sys_now() < at) {
        sockets_wait(usec_until(sys_now(), usec_min(at, heap_deadline(&events))));
        for (usec_t now = sys_now(); heap_deadline(&events) <= now;) {
            struct sys_event *event = container_of(heap_top(&events), struct sys_event, node);
            heap_del(&events, &event->node);
            before();
            event->fn(event);
        }
        before();
    }
}
