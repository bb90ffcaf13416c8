/* Asks the other nodes for their versions before this node joins them.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "cluster/host.h"
#include "net/address.h"

/* What an operator can do about a cluster that is older than the previous release. */
#define CLUSTER_OLDER_ADVICE                                                                       \
    "Upgrade all nodes to 0.3.0 first, or stop all nodes, upgrade them and start them again"

struct cluster_older_node {
    char address[NET_ADDRESS_TEXT];
    char release[64];
};

/* Tells whether the cluster has not reached the data format of the previous release, and names one of its
 * nodes. That needs an answer of such a node, and none of a node that has the format. A running process of
 * `self` does not count.
 *
 * Asks the seeds and the peers in conf->data_path, and blocks for up to 3 s while one is silent. It writes
 * no file, and no node takes the caller for a member. conf needs no loops and no worker. */
bool cluster_survey_finds_older(const struct cluster_host_conf *conf, const struct uuid *self,
                                struct cluster_older_node *out);
