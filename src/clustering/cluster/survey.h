/* Asks the other nodes for their versions before this node joins them.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "cluster/host.h"
#include "net/address.h"

/* What an operator can do about a cluster that is older than the previous release. */
#define CLUSTER_OLDER_ADVICE                                                                       \
    "Upgrade all nodes to 0.3.0 first, or stop all nodes, upgrade them and start them again"

struct cluster_survey {
    struct uuid self; /* the caller sets it: a running process of this node does not count */
    bool has_answer;
    /* The node that has recorded the latest data format. The others follow it. */
    unsigned protocol_min;
    char address[NET_ADDRESS_TEXT];
    char release[64];
};

/* Asks the seeds and the peers in conf->data_path, until one has the format of the previous release or a later
 * one. Blocks for up to 3 s while one is silent. It writes no file, and no node takes the caller for a member.
 * conf needs no loops and no worker. */
void cluster_survey_run(const struct cluster_host_conf *conf, struct cluster_survey *survey);
