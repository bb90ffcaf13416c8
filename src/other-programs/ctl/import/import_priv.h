/* The steps of an import.  SPDX-License-Identifier: Apache-2.0
 *
 * A function that returns an int prints its error, and returns an exit code. */
#pragma once

#include <stdatomic.h>
#include <stdio.h>

#include "base/map.h"
#include "base/mem.h"
#include "ctl/import/export.h"
#include "ctl/import/import.h"
#include "definition/keys.h"

enum import_action { IMPORT_KEEP, IMPORT_ADD, IMPORT_CHANGE, IMPORT_REMOVE };

/* What the file, the cluster or both have under one name. */
struct import_item {
    enum ctl_kind kind;
    unsigned line; /* in the file; 0: none */
    struct str_owned key;
    struct str_owned wanted, current; /* lines; empty: none */
    bool is_needed;                   /* by something that stays, so it cannot be pruned */
    bool has_dead_letters;            /* so it follows the queues that may collect them */
    bool lacks_tenant;                /* a user whose line does not mention one */
    bool is_spared;                   /* from --prune, by --tenant */
    bool has_users;                   /* a role, before the import */
    bool is_changing, has_copy;       /* a role that clients may have, during the import */
};

/* A phase begins when the one before it has ended. The files that add steps explain the order. */
enum import_phase {
    IMPORT_UNUSED_ROLES,
    IMPORT_BANS,
    IMPORT_QUEUE_RIGHTS,
    IMPORT_TENANTS,
    IMPORT_DEFAULT_TENANT,
    IMPORT_USERS_AWAY,
    IMPORT_ROLES_RESTRICTED,
    IMPORT_ROLES_GROUPS_NAMED,
    IMPORT_ROLES_GROUPS_CLOSED,
    IMPORT_ROLES_WIDENED,
    IMPORT_ROLES_NARROWED,
    IMPORT_ROLES,
    IMPORT_USERS,
    IMPORT_USER_REMOVALS,
    IMPORT_OPENED_TENANTS,
    IMPORT_USERS_BACK,
    IMPORT_TRAFFIC,
    IMPORT_BALANCERS,
    IMPORT_QUEUES,
    IMPORT_QUEUES_WITH_DEAD_LETTERS,
    IMPORT_CONNECTORS,
    IMPORT_RETAINED,
    IMPORT_SUBSCRIPTIONS,
    IMPORT_NARROWED_TENANTS,
    IMPORT_SUBSCRIBED_BRIDGES,
    IMPORT_HANDED_OVER_FILTERS,
    IMPORT_REMOVALS, /* one phase for each kind, the last kind first */
    IMPORT_PHASE_COUNT = IMPORT_REMOVALS + CTL_KIND_COUNT,
};

/* One change of the cluster. */
struct import_step {
    enum import_phase phase;
    enum import_step_type {
        IMPORT_STEP_FINAL, /* the action of the item */
        IMPORT_STEP_LINE,  /* sets what the text says, which is a line of any kind */
        IMPORT_STEP_PATCH, /* changes only the keys of the item that the text has */
        IMPORT_STEP_DROP,  /* removes what the text names, which is a line */
        IMPORT_STEP_AWAIT, /* waits until the item has subscribed in place of the bridge in the text */
    } type;
    size_t item; /* for which this is done */
    struct str_owned text;
};

struct import {
    const struct ctl_options *options;
    const char *file;
    struct str lines; /* of ctl_import_text, in place of the file; p == NULL: none */
    struct import_item **item;
    size_t count, cap;
    struct map by_key;
    bool has_kind[CTL_KIND_COUNT]; /* the file */
    bool is_edited; /* one of its users, messages or subscriptions is not as in an export */
    struct ctl_tenants tenants;
    bool knows_users;                /* those of the cluster are among the items */
    bool has_check_only;             /* the node */
    bool changes_limits;             /* of the tenant of the retained messages and subscriptions */
    bool begins_grants, ends_grants; /* a tenant turns QueueGrantRequired on, or off */
    struct import_step *step;
    size_t step_count, step_cap;
    struct import_shared { /* with the sending processes */
        atomic_bool has_failed;
        atomic_size_t done_count; /* tasks of the running phase */
        struct import_state {
            uint8_t action;
            bool is_done;
        } state[]; /* of each item */
    } * shared;
};

/* file.c */
int ctl_import_file_read(struct import *import);
/* The item of this line. */
struct import_item *ctl_import_item_ensure(struct import *import, const struct codec_json *line);
/* Of a kind with only a name; NULL: none. */
struct import_item *ctl_import_item_find(const struct import *import, enum ctl_kind kind,
                                         struct str name);
int ctl_import_refuse(const struct import *import, unsigned line, const char *why);
/* The lines of a copy are in no file, so their topics name them. */
void ctl_import_line_name_put(const struct import *import, unsigned line, struct buf *out);

/* check.c: checks a line without the cluster, and appends it in the form of an export. */
must_use bool ctl_import_line_check(const struct import *import, const struct codec_json *line,
                                    struct buf *out, char why[DEFINITION_ERROR_MAX]);

/* plan.c */
int ctl_import_plan_read_cluster(struct import *import);
/* Gives each item its action, as far as this program can tell. */
int ctl_import_plan(struct import *import);

/* tenant.c */
/* Gives the users the tenant of --tenant, and checks the login names of the tenants. */
int ctl_import_tenants_settle(struct import *import);
/* Tells whether --tenant names a tenant, and this definition does not belong to it. */
bool ctl_import_is_outside_tenant(const struct import *import, const struct import_item *item,
                                  const struct codec_json *line);
/* Tells whether the file has users without a tenant to which --tenant does not apply. */
bool ctl_import_keeps_tenants_of_users(const struct import *import);
bool ctl_import_changes_limits(const struct import *import);

/* order.c: turns the actions into steps. */
int ctl_import_order(struct import *import);
void ctl_import_step_add(struct import *import, enum import_phase phase, size_t item,
                         enum import_step_type type, struct str text);
/* Adds the action of the item, if it has one. */
void ctl_import_step_add_final(struct import *import, enum import_phase phase, size_t item);
/* Tells whether the item is added or changed. */
bool ctl_import_is_set(const struct import *import, size_t i);
enum import_phase ctl_import_removal_phase(enum ctl_kind kind);

/* settings.c: the steps of tenants that are added or changed. */
int ctl_import_order_settings(struct import *import);

/* rights.c: the steps of roles and users. */
void ctl_import_order_rights(struct import *import);
/* Tells whether an interrupted import has left this role. */
bool ctl_import_is_leftover_copy(const struct import_item *role);
/* Adds the roles that this user had before that import to `changes`, if the file has them. */
void ctl_import_undo_copies(const struct import *import, const struct codec_json *user,
                            struct buf *changes);

/* roles.c: the steps of one role among several that change. */
void ctl_import_order_role_in_stages(struct import *import, size_t i);
bool ctl_import_role_denies(const struct codec_json *role);
/* rules is a JSON list. */
void ctl_import_role_line_put(struct str name, struct str rules, const struct codec_json *networks,
                              struct buf *line);

/* filters.c: the steps of queues and connectors that are added or changed. */
int ctl_import_order_filters(struct import *import);

/* bridge.c: carries out IMPORT_STEP_AWAIT. */
int ctl_import_await_bridge(const struct import *import, struct str successor, struct str former);

/* risk.c */
void ctl_import_warn(const struct import *import);
/* Refuses an action that would drop messages without --drop-messages. */
int ctl_import_check_messages(const struct import *import, const struct import_item *item);

/* send.c */
/* Lets the node check an item, and corrects its action. */
int ctl_import_ask(const struct import *import, size_t i);
int ctl_import_apply(const struct import *import, const struct import_step *step);

/* report.c */
void ctl_import_report(const struct import *import);
/* Appends the kind and name, for people. */
void ctl_import_name_put(const struct import_item *item, struct buf *out);
