/* Implements call.h.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/mqtt/call.h"

#include <errno.h>
#include <stdlib.h>

#include "base/mem.h"

#define HEAD_END "\r\n\r\n"
#define AWAIT_STEP_USEC USEC_MSEC

/* Otherwise a request for a host without power would take effect a minute later, and surprise the model. */
#define CONNECT_USEC_MAX (20 * USEC_SEC)

static unsigned open_call_count;

static void call_finish(struct call *call)
{
    const struct buf *r = &call->response;
    const uint8_t *gap = r->n > 0 ? memmem(r->p, r->n, HEAD_END, strlen(HEAD_END)) : NULL;
    const uint8_t *body = gap ? gap + strlen(HEAD_END) : NULL;
    call->status = gap ? (uint32_t)strtoul((const char *)r->p + strlen("HTTP/1.1 "), NULL, 10) : 0;
    if (call->done && (call->status == 200 || call->wants_failure))
        call->done(call, body ? str_view(body, (size_t)(r->p + r->n - body)) : STR(""));

    sys_socket_close(call->socket, SYS_CLOSE_ORDERLY);
    buf_deinit(&call->request);
    buf_deinit(&call->response);
    mem_free(call);
    open_call_count--;
}

static void on_changed(struct sys_event *event)
{
    struct call *call = container_of(event, struct call, changed);
    const size_t step = 4096;
    if (sys_socket_is_open(call->socket) && call->request.n > 0 &&
        sys_now() > call->began_at + CONNECT_USEC_MAX) {
        call_finish(call);
        return;
    }

    if (sys_socket_is_open(call->socket)) {
        sys_socket_write(call->socket, buf_str(&call->request));
        call->request.n = 0;
    }

    ssize_t n;
    while ((n = sys_socket_read(call->socket, buf_reserve(&call->response, step), step)) > 0)
        call->response.n += (size_t)n;
    if (n != -EAGAIN)
        call_finish(call);
}

struct call *call_start(uint32_t node, const char *request, struct str body)
{
    struct call *call = mem_new(sizeof *call);
    call->changed.fn = on_changed;
    call->node = node;
    call->began_at = sys_now();
    call->socket = sys_socket_connect(CLIENT_HOST, node, API_PORT, &call->changed);
    buf_printf(&call->request,
               "%s HTTP/1.1\r\nHost: 10.0.0.%u\r\nAuthorization: Bearer " API_TOKEN "\r\n"
               "Connection: close\r\nContent-Length: %zu\r\n\r\n",
               request, node + 1, body.n);
    buf_put_str(&call->request, body);
    open_call_count++;
    return call;
}

struct answer {
    struct buf *body;
    uint32_t status;
    bool has_come;
};

static void on_awaited(const struct call *call, struct str body)
{
    struct answer *answer = call->arg;
    buf_put_str(answer->body, body);
    answer->status = call->status;
    answer->has_come = true;
}

uint32_t call_await(struct call *call, struct buf *out_body)
{
    struct answer *answer = call->arg = mem_new(sizeof *answer);
    answer->body = out_body;
    out_body->n = 0;
    call->done = on_awaited;
    call->wants_failure = true;
    while (!answer->has_come)
        sys_run_until(sys_now() + AWAIT_STEP_USEC);

    uint32_t status = answer->status;
    mem_free(answer);
    return status;
}

bool call_is_any_open(void)
{
    return open_call_count > 0;
}
