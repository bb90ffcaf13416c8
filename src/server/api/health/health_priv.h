/* Facts, alarms and their history.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "alarm/failing.h"
#include "api/core/core_priv.h"
#include "auth/auth.h"
#include "broker/top.h"
#include "stores/disk_budget.h"
#include "stores/survey.h"

/* ---- facts.c ---- */

/* Writes the members of a JSON object about this node. */
void api_put_facts(const struct api *api, struct buf *b);
/* Appends the alarms that this node raises about itself and the queues that it leads. */
void api_own_alarms(const struct api *api, struct alarm_list *out);

/* Writes a salted hash of the password file or the ACL files of this node, in hexadecimal. */
#define API_FILES_TAG 33
void api_files_tag(const struct api *api, enum auth_kind kind, uint64_t salt,
                   char out[API_FILES_TAG]);
/* Empty if the node takes no such tokens. */
void api_token_settings_tag(const struct api *api, enum auth_jwt_use use, char out[API_FILES_TAG]);

/* Resident memory of the process in bytes; 0 when unknown. */
uint64_t api_memory_used(void);
struct api_disk_space api_disk_space_get(const struct api *api);

/* ---- history.c ---- */

void api_history_open(struct api *api);
void api_history_close(struct api *api);

/* ---- alarm_history.c ---- */

void api_alarm_history_open(struct api *api);
void api_alarm_history_close(struct api *api);
/* alarms: those of a status.  is_sample: the history has requested this status. */
void api_alarm_history_record(struct api *api, const struct alarm_list *alarms, bool is_sample);
/* Appends the alarms of the last status, without their effects.  False: the next one is overdue. */
bool api_alarm_history_current(const struct api *api, struct alarm_list *out);

/* ---- alarm_metrics.c ---- */

void api_put_alarm_metrics(const struct api *api, struct buf *b);

/* ---- tenant_metrics.c ---- */

struct stores_tenant_usage;

void api_tenant_metrics_open(struct api *api);
void api_tenant_metrics_close(struct api *api);
/* Answers a scrape in a later turn, and ends its deadline. `usage` has what the stores keep for the first
 * tenants. Takes node_text, the rest of the answer. */
void api_tenant_metrics_reply(struct api_request *req, const struct stores_tenant_usage *usage,
                              size_t usage_count, struct buf *node_text);

/* ---- failing.c ---- */

/* The failures of clients at all nodes.  Begin with zeros. */
struct api_failing {
    struct alarm_failures sum[ALARM_REASON_COUNT];
    struct str_owned example[ALARM_REASON_COUNT];
};

/* Writes those of this node, as a member of its facts. */
void api_put_failing(const struct api *api, struct buf *b);
void api_failing_add(struct api_failing *f, const struct codec_json *facts);
void api_failing_raise(struct api *api, const struct api_failing *f, struct alarm_list *alarms);
void api_failing_deinit(struct api_failing *f);
/* Raises the alarms for the clients of this node alone. */
void api_failing_raise_local(const struct api *api, struct alarm_list *alarms);

/* ---- range_alarm.c ---- */

struct kv_range_status;

/* Begin with zeros. */
struct api_range_alarms {
    struct api_unhealthy_range *range;
    size_t count, cap;
    struct uuid *blamed;
    size_t blamed_count, blamed_cap;
};

void api_range_alarms_add(struct api_range_alarms *a, const struct kv_range_status *unhealthy);
/* Another alarm says that this node is missing. */
void api_range_alarms_blame(struct api_range_alarms *a, const struct uuid *node);
bool api_range_alarms_is_blamed(const struct api_range_alarms *a, const struct uuid *node);
void api_range_alarms_raise(struct api_range_alarms *a, struct alarm_list *out);
void api_range_alarms_deinit(struct api_range_alarms *a);

/* ---- slowest.c ---- */

/* Writes members of an open object, for the clients of this node and the groups that it leads: `slowest`, a
 * list of the longest queues, and `latest`, the queue with the oldest message. done gets its age. */
typedef void api_put_rates_fn(struct buf *b, const struct broker_top *t); /* may be NULL */
void api_put_slowest(struct api *api, size_t count_max, api_put_rates_fn *put_rates, struct buf *b,
                     void (*done)(void *arg, uint64_t age_sec), void *arg);
/* Adds an alarm if a message waits too long for a connected subscriber of any node, one for each
 * connector that is as late, and one for saturation. */
void api_late_alarm_read(struct api *api, struct alarm_list *alarms, void (*done)(void *arg),
                         void *arg);

/* ---- saturation.c ---- */

/* The sum of the answers to API_PEER_TOP. Begin with zeros, and free `client`. */
struct api_saturation {
    uint64_t client_count;
    struct buf client;  /* the name of one of them */
    struct buf busiest; /* the name of the client that takes the most time of a loop */
    double busiest_percent;
    usec_t waited[BROKER_TOP_CAUSES];
    struct api_culprits {
        struct uuid last;
        unsigned count;
    } behind, busy; /* nodes, by their disk and by their loops */
};

bool api_saturation_is_disk_behind(const struct api *api);
void api_saturation_put_local(struct buf *b, const struct broker_top *t);
void api_saturation_add(struct api_saturation *s, const struct uuid *node,
                        const struct codec_json *top);
/* These two do nothing if nobody is slowed. */
void api_saturation_deinit(struct api_saturation *s);
void api_saturation_put(const struct api_saturation *s, struct buf *b);
void api_saturation_alarm(const struct api_saturation *s, struct alarm_list *alarms);

/* ---- disk_alarm.c ---- */

/* The node whose budget ends first. Begin with zeros. */
struct api_disk_node {
    char id[UUID_TEXT];
    struct stores_disk_usage usage;
    bool is_full; /* its disk takes no writes, so a purge would fail */
};

/* Replaces *worst with the node of these facts if its budget deserves an alarm more. */
void api_disk_node_compare(struct api_disk_node *worst, const struct codec_json *facts,
                           const char *id);

/* Finds the largest queues and adds the alarm, if there is one.  Calls done once, possibly at once. */
void api_disk_alarm_read(struct api_request *req, const struct api_disk_node *worst,
                         struct alarm_list *alarms, void (*done)(void *arg), void *arg);

/* ---- drop.c ---- */

struct api_drops;

/* Asks all nodes.  `drops` is valid during the callback. */
void api_drop_alarms_read(struct api *api, void (*done)(void *arg, struct api_drops *drops),
                          void *arg);
void api_drop_alarms_raise(const struct api_drops *drops, struct alarm_list *alarms);

/* damage.c */
void api_put_scrub(const struct api *api, bool should_begin, struct buf *b);

/* memory_user.c: the fact memoryUsers of this node, and the alarms from the facts of any node. */
void api_put_memory_users(const struct api *api, struct buf *b);
/* Raises an alarm if the memory of this node stops the stored state of a tenant. */
void api_stored_state_alarm(const struct api *api, struct str node, struct alarm_list *alarms);
void api_memory_user_alarms(struct alarm_list *alarms, const struct codec_json *facts,
                            struct str node);
