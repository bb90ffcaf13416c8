/* Retained messages, subscriptions, users and roles as lines of JSON.  SPDX-License-Identifier: Apache-2.0
 *
 * Each line is an object whose "kind" names what it is.  A new kind needs a row in export.c and one
 * in import_line.c. */
#pragma once

#include "ctl/request.h"

/* Prints all records of the tenant, or those of one kind (NULL: all).  Returns an exit code. */
int ctl_export(const struct ctl_options *o, const char *kind);

/* Reads a file; "-": standard input.  Nothing is changed if a line is wrong. */
int ctl_import(const struct ctl_options *o, const char *file);
