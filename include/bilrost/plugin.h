/* The plugin interface of the Bilrost MQTT broker.  SPDX-License-Identifier: Apache-2.0
 *
 * A plugin is one shared object that exports one constant, `bilrost_plugin`.  It can authenticate
 * clients by user name and password or by enhanced authentication, give them access rules, receive
 * events, and add a balancer.  Build it with
 *
 *     cc -shared -fPIC $(pkg-config --cflags bilrost) -o door.so door.c
 *
 * and name it in the configuration: plugins = ["/usr/lib/bilrost/plugins/door.so=SETTINGS"]; the
 * listeners that use it have auth = ["plugin"].
 *
 * BILROST_PLUGIN_ABI is the version of the interface.  A broker loads plugins of the versions from
 * BILROST_PLUGIN_ABI_MIN to its own.  It refuses others with a one-sentence error at startup, in
 * --test-config and before a package upgrade.  Version 2 added step, reply and BILROST_CONTINUE.
 * Version 3 allows reply for any request, and added the tenant to it.  Version 4 added balancer.
 *
 * Threads: the thread that starts and stops the broker calls open and close.  The event loops call
 * authenticate, step and event concurrently.  These three delay all clients of the calling loop, so they
 * must not block: do slow work in a thread of the plugin.  A plugin runs in the process and the sandbox
 * (systemd unit) of the broker.  It cannot write outside the directories of the broker or start
 * programs, and a crash of the plugin crashes the broker.
 */
#ifndef BILROST_PLUGIN_H
#define BILROST_PLUGIN_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define BILROST_PLUGIN_ABI 4
#define BILROST_PLUGIN_ABI_MIN 1
#define BILROST_PLUGIN_ERROR_MAX 256
#define BILROST_PLUGIN_DATA_MAX 65535

/* A byte string without a terminating zero.  p == NULL: the value is absent. */
struct bilrost_bytes {
    const char *p;
    size_t n;
};

/* A client to authenticate.  All fields are valid until the request is answered. */
struct bilrost_client {
    struct bilrost_bytes tenant;      /* tenant of the listener that accepted the client */
    struct bilrost_bytes client_id;   /* empty: the broker will assign one */
    struct bilrost_bytes user;        /* as in CONNECT; on re-authentication: the current user */
    struct bilrost_bytes password;    /* as in CONNECT; any bytes; absent on re-authentication */
    struct bilrost_bytes certificate; /* the name in its verified certificate */
    struct bilrost_bytes address;     /* "192.0.2.7:50123" */
};

/* One step of enhanced authentication (MQTT 5.0, 4.12).  Valid until the request is answered. */
struct bilrost_step {
    struct bilrost_bytes method; /* Authentication Method, the same in all steps; never empty */
    struct bilrost_bytes data;   /* Authentication Data; any bytes */
    struct bilrost_bytes state;  /* from the reply to the previous step; p == NULL: first step */
    int is_again;                /* 1: re-authentication of a connected client */
};

enum bilrost_answer {
    BILROST_LET_IN = 0,
    BILROST_BAD_PASSWORD = 1,   /* 5.0: reason 0x86 */
    BILROST_NOT_AUTHORIZED = 2, /* 5.0: reason 0x87 */
    BILROST_NOT_MINE = 3,       /* the next plugin is asked, then the listener's other methods;
                                   first step: if no plugin knows the method, reason 0x8C */
    BILROST_UNAVAILABLE = 4,    /* cannot decide now; 5.0: reason 0x88, the client may try again */
    BILROST_CONTINUE = 5,       /* step only: the client must send more data */
};

/* The result of an authentication.  The broker copies user and rules before the call returns. */
struct bilrost_verdict {
    enum bilrost_answer answer;
    struct bilrost_bytes user; /* LET_IN: the user name; p == NULL: the name that the client gave */
    struct bilrost_bytes rules; /* LET_IN: access rules for this connection in the syntax of the ACL
                                   file, preferably `pattern` lines.  p == NULL: the ACL files
                                   apply or, on re-authentication, the previous rules.  Invalid
                                   rules turn the answer into UNAVAILABLE */
};

/* The answer to a step; since version 3 also to authenticate.  The broker copies all fields
 * before the call returns. */
struct bilrost_reply {
    struct bilrost_verdict verdict;
    struct bilrost_bytes data;  /* Authentication Data for the client, at most
                                   BILROST_PLUGIN_DATA_MAX bytes; p == NULL: none.  A refused
                                   re-authentication sends none, because DISCONNECT cannot carry it */
    struct bilrost_bytes state; /* CONTINUE: passed to the next step.  The broker stores the state,
                                   and frees it if the client disconnects */
    struct bilrost_bytes
        tenant; /* Since version 3.  LET_IN: the tenant of the client, which needs a section in
                                    the configuration; p == NULL: that of its user or listener */
};

/* A pending authentication request.  The broker owns it. */
struct bilrost_ask;

/* Log levels, with the values of syslog(3). */
enum bilrost_level {
    BILROST_ERROR = 3,
    BILROST_WARNING = 4,
    BILROST_NOTICE = 5,
    BILROST_INFO = 6,
    BILROST_DEBUG = 7,
};

/* Functions of the broker.  Any thread may call them from the beginning of open to the end of close. */
struct bilrost_host {
    uint32_t abi;            /* the interface version in use, which is that of the plugin */
    const char *version;     /* version of the broker, for display */
    const void *reserved[2]; /* NULL */

    /* Call answer or reply exactly once for each request, during authenticate or step, or later.  After
     * 30 s the broker refuses the client as with BILROST_UNAVAILABLE.  The plugin must still answer, and
     * the broker discards that answer. */
    void (*answer)(struct bilrost_ask *ask, const struct bilrost_verdict *verdict);

    /* Writes a line to the broker's log. */
    void (*log)(const struct bilrost_host *host, enum bilrost_level level, const char *sentence);

    /* Since version 2.  Replaces answer for a request of step; since version 3 for any request. */
    void (*reply)(struct bilrost_ask *ask, const struct bilrost_reply *reply);
};

/* An event of the broker.  Valid until the event callback returns. */
struct bilrost_event {
    const char *name; /* "CLIENT_CONNECTED", as in the journal */
    enum bilrost_level level;
    struct bilrost_bytes tenant, client_id, user, address; /* empty: not known */
    struct bilrost_bytes text;                             /* details of the event */
};

/* The duties of a balancer.  While it is enabled for a store, it replaces the built-in balancers in
 * these duties, and may give only their commands.  The broker still repairs ranges, keeps the
 * number of voters, adds missing learners, and moves leaders away from a draining node. */
enum bilrost_duty {
    BILROST_BALANCES_LEADERS = 1,  /* "transfer"; replaces RangeLeaderBalancer */
    BILROST_BALANCES_REPLICAS = 2, /* "configure"; replaces the moves of ReplicaCntBalancer */
    BILROST_BALANCES_BOUNDS = 4,   /* "split", "merge"; replaces the balancers that do this */
};

/* One call of a balancer.  Valid until the call returns.  PLUGINS.md describes the JSON; later
 * versions may add members to the view. */
struct bilrost_round {
    const char *view;  /* JSON: the nodes, and the ranges of one store */
    const char *rules; /* JSON: all rules of the balancer for this store */
    int is_dry_run;    /* 1: the broker only shows the commands */

    /* Appends n bytes to the answer, which is JSON.  No answer means that there is nothing to do. */
    void (*write)(struct bilrost_round *round, const char *json, size_t n);
};

struct bilrost_balancer {
    const char *name; /* for bilrostctl balancer: 1 to 63 letters and digits */
    uint32_t duties;  /* enum bilrost_duty, combined with | */

    /* A JSON object with all rules and their defaults; NULL: none.  The broker refuses other names
     * and other types, and adds the rule "disable". */
    const char *rules;

    /* Decides on the next commands.  Each balancer has a thread of its own, so this function may
     * block.  The broker discards an answer after 10 s, and waits as long for a call when it stops.
     * Apart from dry runs, one node of the cluster calls it; another node can take over after any
     * call.  The broker tries new rules in a dry run, and refuses them if the answer has an "error". */
    void (*balance)(void *self, struct bilrost_round *round);
};

struct bilrost_plugin {
    uint32_t abi;     /* BILROST_PLUGIN_ABI it was built with */
    uint32_t size;    /* sizeof(struct bilrost_plugin) */
    const char *name; /* for display, such as "door" */

    /* Validates the settings.  --test-config also calls it, so it must not start anything or keep state.
     * Returns 0, or nonzero with one plain sentence in error.  NULL: all settings are valid. */
    int (*check)(const char *settings, char error[BILROST_PLUGIN_ERROR_MAX]);

    /* Starts the plugin.  settings is the text after "=" in the configuration, or "".  On success, returns
     * 0 and sets *out_self, which the other callbacks receive as self.  On failure, returns nonzero with
     * one plain sentence in error, and the broker does not start.  host is valid until close returns. */
    int (*open)(const struct bilrost_host *host, const char *settings,
                char error[BILROST_PLUGIN_ERROR_MAX], void **out_self);

    /* Must answer all pending requests and end all threads of the plugin before it returns. */
    void (*close)(void *self);

    /* Authenticates a client.  NULL: the broker skips this plugin for such logins. */
    void (*authenticate)(void *self, const struct bilrost_client *client, struct bilrost_ask *ask);

    /* Receives an event.  NULL: the plugin receives no events. */
    void (*event)(void *self, const struct bilrost_event *event);

    /* Since version 2.  Handles a step of enhanced authentication; NULL: not supported.  The broker offers
     * the first step to each plugin in turn, and later steps to the plugin that answered CONTINUE. */
    void (*step)(void *self, const struct bilrost_client *client, const struct bilrost_step *step,
                 struct bilrost_ask *ask);

    /* Since version 4.  NULL: the plugin has no balancer. */
    const struct bilrost_balancer *balancer;
};

#if defined(__GNUC__)
__attribute__((visibility("default")))
#endif
extern const struct bilrost_plugin bilrost_plugin;

#ifdef __cplusplus
}
#endif
#endif
