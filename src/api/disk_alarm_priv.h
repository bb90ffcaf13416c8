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

/* Finds the largest queues and adds the alarm, if there is one.  Calls done once, possibly at once. */
void api_disk_alarm_read(struct api_request *req, const struct api_disk_node *worst,
                         struct api_alarms *alarms, void (*done)(void *arg), void *arg);
