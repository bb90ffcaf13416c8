/* One request to the admin API of a simulated node.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/clients/play.h"

#define CALL_TARGET_MAX 512
#define CALL_TENANT "?tenant_id=default"

struct call {
    struct sys_event changed;
    struct sys_socket *socket;
    usec_t began_at;
    struct buf request, response;
    const struct action *action;
    void *arg;
    uint32_t node;
    uint32_t status;    /* 0: the connection has ended without an answer */
    bool wants_failure; /* otherwise `done` runs only after status 200 */
    void (*done)(const struct call *call, struct str body); /* may be NULL */
};

/* `request` is the method and the target. The caller may set the other fields of the result, which frees itself. */
struct call *call_start(uint32_t node, const char *request, struct str body);

/* Runs the simulation until the call has ended. Returns its status. */
uint32_t call_await(struct call *call, struct buf *out_body);

bool call_is_any_open(void);
