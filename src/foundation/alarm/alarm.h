/* Alarms as data: their table, and lists of raised ones.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"

enum alarm_kind {
#define ALARM(KIND, ...) ALARM_##KIND,
#include "alarm/alarm.def"
#undef ALARM
    ALARM_KIND_COUNT, /* also stands for a kind of a newer version */
};

/* A node lists some of its own alarms as lines: in /readyz, and in its facts.  The table has such
 * a line, and the sentence puts the node before it. */
enum alarm_form {
    ALARM_FORM_PLAIN,   /* no line: the table has the whole sentence */
    ALARM_FORM_UNREADY, /* "node X is not ready: LINE"; a reason of /readyz */
    ALARM_FORM_SICK,    /* "node X is LINE"; a reason of /readyz */
    ALARM_FORM_STORAGE, /* "node X: LINE"; the fact `storage` */
    ALARM_FORM_CONFIG,  /* "node X: LINE"; the fact `warnings` */
};

/* A row of alarm.def. */
struct alarm_info {
    const char *id, *sentence, *remedy;
    enum alarm_form form;
    bool is_critical, forbids_stop;
};
const struct alarm_info *alarm_info(enum alarm_kind kind);

/* What the texts of the table refer to.  Text of clients must be escaped already.  While an alarm
 * lasts, its node, name and other stay the same. */
struct alarm_values {
    struct str node;  /* the UUID of the node that it is about */
    struct str name;  /* its subject, such as a queue, a connector or an address */
    struct str other; /* a second subject */
    struct str detail, advice;
    uint64_t count, total;
    uint64_t seconds;   /* {time} */
    struct str members; /* further members of its JSON object */
};

struct alarm {
    enum alarm_kind kind;
    struct str id, node, name, what, remedy, members;
    struct str line; /* see enum alarm_form; empty if the alarm was read from JSON */
    uint64_t key;    /* the same as long as the alarm lasts */
    bool is_critical, forbids_stop;
    struct alarm *cause; /* another alarm of its list that explains it (cause.h), or NULL */
};

/* Begin with zeros. */
struct alarm_list {
    struct alarm **alarm;
    size_t count, cap;
    struct str node; /* borrowed; the node of the alarms that are raised without one */
};

void alarm_list_deinit(struct alarm_list *list);
/* Appends a copy, which has no cause. */
struct alarm *alarm_list_add(struct alarm_list *list, const struct alarm *a);
/* Appends copies.  Alarms without a node stay so. */
void alarm_list_append(struct alarm_list *list, const struct alarm_list *from);

/* Appends an alarm with the texts of the table.  values may be NULL. */
struct alarm *alarm_raise(struct alarm_list *list, enum alarm_kind kind,
                          const struct alarm_values *values);

uint64_t alarm_key(struct str id, struct str node, struct str name);

/* True if the alarm is a reason not to stop this node.  node empty: any node. */
bool alarm_forbids_stop_of(const struct alarm *a, struct str node);

/* Parts of texts. */
void alarm_put_duration(struct buf *b, uint64_t seconds);
void alarm_put_client_name(struct buf *b, struct str tenant, struct str client);
