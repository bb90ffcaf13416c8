/* The alarm about the disk budget for queues.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "api/api_priv.h"
#include "stores/disk_budget.h"

/* The node whose budget ends first. Begin with zeros. */
struct api_disk_node {
    char id[UUID_TEXT];
    struct stores_disk_usage usage;
};

/* Replaces *worst with the node of these facts if its budget deserves an alarm more. */
void api_disk_node_compare(struct api_disk_node *worst, const struct codec_json *facts,
                           const char *id);

struct api_disk_alarm {
    const char *level, *what, *remedy;
};

/* Finds the largest queues. Calls done once, possibly at once; NULL: there is no alarm. */
typedef void api_disk_alarm_cb(void *arg, const struct api_disk_alarm *alarm);
void api_disk_alarm_read(struct api_request *req, const struct api_disk_node *worst,
                         api_disk_alarm_cb *done, void *arg);
