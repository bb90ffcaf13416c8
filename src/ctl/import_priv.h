/* The steps of an import.  SPDX-License-Identifier: Apache-2.0
 *
 * A function that returns an int prints its error, and returns an exit code. */
#pragma once

#include <stdatomic.h>
#include <stdio.h>

#include "base/map.h"
#include "base/mem.h"
#include "ctl/export.h"
#include "ctl/import.h"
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
};

struct import {
    const struct ctl_options *options;
    const char *file;
    struct import_item **item;
    size_t count, cap;
    struct map by_key;
    bool has_kind[CTL_KIND_COUNT]; /* the file */
    struct codec_json *tenants;    /* the answer of /tenants; NULL: not needed, or an old node */
    bool has_check_only;           /* the node */
    struct import_shared {         /* with the sending processes */
        atomic_bool has_failed;
        struct import_state {
            uint8_t action;
            bool is_done;
        } state[]; /* of each item */
    } * shared;
};

/* import_file.c */
int ctl_import_file_read(struct import *import);
/* The item of this line. */
struct import_item *ctl_import_item_ensure(struct import *import, const struct codec_json *line);
/* Of a kind with only a name; NULL: none. */
struct import_item *ctl_import_item_find(const struct import *import, enum ctl_kind kind,
                                         struct str name);
int ctl_import_refuse(const struct import *import, unsigned line, const char *why);

/* import_check.c: checks a line without the cluster, and appends it in the form of an export. */
must_use bool ctl_import_line_check(const struct import *import, const struct codec_json *line,
                                    struct buf *out, char why[DEFINITION_ERROR_MAX]);

/* import_plan.c */
int ctl_import_plan_read_cluster(struct import *import);
/* Gives each item its action, as far as this program can tell. */
int ctl_import_plan(struct import *import);
/* NULL: the cluster lacks it. */
const struct codec_json *ctl_import_tenant_find(const struct import *import, struct str name);

/* import_risk.c */
void ctl_import_warn(const struct import *import);
/* Refuses an action that would drop messages without --drop-messages. */
int ctl_import_check_messages(const struct import *import, const struct import_item *item);

/* import_send.c */
/* Lets the node check an item, and corrects its action. */
int ctl_import_ask(const struct import *import, size_t i);
int ctl_import_apply(const struct import *import, size_t i);

/* import_report.c */
void ctl_import_report(const struct import *import);
/* Appends the kind and name, for people. */
void ctl_import_name_put(const struct import_item *item, struct buf *out);
