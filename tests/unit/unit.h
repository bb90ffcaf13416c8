/* Included by every unit test file.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wconversion"
#include <check.h>
#pragma GCC diagnostic pop

#include "base/str.h"
#include "lib/slow.h"

/* Check writes the place of each passed assertion to a file, which would take most of the time of tests
 * with loops. This writes each place only a few times. */
void unit_mark_point(const char *file, int line);
#define _mark_point unit_mark_point

/* The suites of this module, one by one; NULL after the last one. Each call creates a new suite. */
Suite *unit_suites(int i);

#define ck_str(got, want)                                                                          \
    do {                                                                                           \
        struct str got_ = (got), want_ = (want);                                                   \
        ck_assert_msg(str_eq(got_, want_), "%s is \"%.*s\", expected \"%.*s\"", #got,              \
                      STR_ARG(got_), STR_ARG(want_));                                              \
    } while (0)
