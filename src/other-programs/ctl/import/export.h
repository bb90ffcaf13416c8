/* Reads the definitions and data of a cluster as lines (line.h).  SPDX-License-Identifier: Apache-2.0
 *
 * The functions return exit codes. */
#pragma once

#include "base/map.h"
#include "ctl/import/line.h"

#define CTL_IMPORT_BYTES_MAX ((size_t)1 << 30) /* of a file */

/* Prints the lines of all kinds (NULL), of one, or of all "definitions". */
int ctl_export(const struct ctl_options *o, const char *kind);

/* Passes on the lines of one kind, in a stable order. They have only what operators have set. */
typedef void ctl_line_fn(void *arg, struct str line);
int ctl_export_kind(const struct ctl_options *o, enum ctl_kind kind, ctl_line_fn *fn, void *arg);

/* Appends the retained message or subscription that the cluster has in place of this one, if any. */
int ctl_export_counterpart(const struct ctl_options *o, enum ctl_kind kind,
                           const struct codec_json *line, struct buf *out);

/* The tenants of the cluster and of the node's files. */
struct ctl_tenants {
    struct codec_json *answer; /* NULL: they were not read */
    struct map by_name;
    /* The settings of `default` that have their former default, because the cluster was upgraded. NULL: none. */
    struct codec_json *former_defaults;
};
int ctl_export_tenants(const struct ctl_options *o, struct ctl_tenants *out);
/* After that, reads former_defaults. */
int ctl_export_former_defaults(const struct ctl_options *o, struct ctl_tenants *tenants);
/* Its row of the answer; NULL: none. */
const struct codec_json *ctl_tenants_find(const struct ctl_tenants *tenants, struct str name);
/* True if the node has listed its tenants without this one. */
bool ctl_tenants_lack(const struct ctl_tenants *tenants, struct str name);
void ctl_tenants_deinit(struct ctl_tenants *tenants);

/* Replaces *answer by the state of a queue, or of the queue of a connector. */
int ctl_export_queue(const struct ctl_options *o, enum ctl_kind kind, struct str tenant,
                     struct str name, struct codec_json **answer);
