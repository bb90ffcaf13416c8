/* Options, exit codes, and one request to the admin API.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "ctl/core/command.h"
#include "ctl/core/passwd.h"

/* as in sysexits.h where possible */
enum ctl_exit {
    CTL_EXIT_OK = 0,
    CTL_EXIT_REFUSED = 1, /* the node rejected the request */
    CTL_EXIT_USAGE = 64,
    CTL_EXIT_DAMAGED = 65,     /* an invalid file */
    CTL_EXIT_UNAVAILABLE = 69, /* no answer */
    CTL_EXIT_PROTOCOL = 76,    /* not an admin API, or another version */
    CTL_EXIT_PERMISSION = 77,
};

struct ctl_options {
    const char *target, *token, *tenant, *qos, *ca;
    uint64_t limit;                     /* 0: no limit */
    char seconds[24];                   /* of --for; empty: not given */
    char time_ms[24];                   /* of --to; empty: not given */
    char period_sec[24];                /* of --every; empty: not given */
    bool is_client, is_dry_run;         /* --client, --dry-run */
    bool is_pruning, may_drop_messages; /* --prune, --drop-messages */
    const char *why;                    /* the reason of a ban */
    bool has_tenant;                    /* --tenant was given */
    enum ctl_passwd_action passwd;      /* -s or -x */
    bool is_patient;                    /* repeats requests while a store does not answer */
    struct http_connection *connection; /* NULL: each request has its own */
    bool is_json, is_confirmed;         /* --json, --yes */
};

#define CTL_PARAMS_MAX 9
#define CTL_UNKNOWN_ROUTE "no such path and method" /* the refusal of a node */

/* One HTTP request (call.c). */
struct ctl_call {
    const char *method, *path;
    const char *
        param[CTL_PARAMS_MAX]; /* each "name: value", with any text as value; NULL after the last */
    struct str body;
};
/* Returns 0 with the body of the answer, or prints an error and returns an exit code. out may be
 * NULL. */
int ctl_call(const struct ctl_options *o, const struct ctl_call *c, struct buf *out);
/* The same, but a rejection is not printed: it gives CTL_EXIT_REFUSED with the reason in `out`. */
int ctl_call_quiet(const struct ctl_options *o, const struct ctl_call *c, struct buf *out);
/* The same, but a missing right is reported as by ctl_call. */
int ctl_call_question(const struct ctl_options *o, const struct ctl_call *c, struct buf *out);
/* As ctl_call, but without the warnings of the node. Also tells whether the node has found everything as wanted. */
int ctl_call_change(const struct ctl_options *o, const struct ctl_call *c, struct buf *out,
                    bool *out_is_unchanged);

/* Says that nothing was done, as the node is older than 0.3.0. Returns the exit code. */
int ctl_report_old_node(const struct ctl_options *o);

/* Passes the body on as it comes. The function returns false for an invalid one. */
typedef bool ctl_part_fn(void *arg, struct str bytes);
int ctl_call_stream(const struct ctl_options *o, const struct ctl_call *c, ctl_part_fn *part,
                    void *arg);

struct codec_json;
/* As ctl_call. Replaces *answer, which may be NULL. */
int ctl_call_json(const struct ctl_options *o, const struct ctl_call *c,
                  struct codec_json **answer);
