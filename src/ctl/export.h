/* Reads the definitions and data of a cluster as lines (line.h).  SPDX-License-Identifier: Apache-2.0
 *
 * The functions return exit codes. */
#pragma once

#include "ctl/line.h"

/* Prints the lines of all kinds (NULL), of one, or of all "definitions". */
int ctl_export(const struct ctl_options *o, const char *kind);

/* Passes on the lines of one kind, in a stable order. */
typedef void ctl_line_fn(void *arg, struct str line);
int ctl_export_kind(const struct ctl_options *o, enum ctl_kind kind, ctl_line_fn *fn, void *arg);

/* Appends the retained message or subscription that the cluster has in place of this one, if any. */
int ctl_export_counterpart(const struct ctl_options *o, enum ctl_kind kind,
                           const struct codec_json *line, struct buf *out);

/* These two replace *answer. The second gets the state of a queue, or of the queue of a connector. */
int ctl_export_tenants(const struct ctl_options *o, struct codec_json **answer);
int ctl_export_queue(const struct ctl_options *o, enum ctl_kind kind, struct str tenant,
                     struct str name, struct codec_json **answer);
