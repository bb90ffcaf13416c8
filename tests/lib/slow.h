/* How much longer tests wait under a sanitizer or on a slow machine.
 * SPDX-License-Identifier: Apache-2.0
 *
 * ThreadSanitizer makes a program 5 to 15 times slower, AddressSanitizer 2 to 3 times.  A deadline
 * only ends a test that hangs, so it is always multiplied.  A configured timeout or interval of the
 * program is multiplied where a slow program would otherwise miss it. */
#pragma once

#include <stdlib.h>

#if defined(__SANITIZE_THREAD__)
#define TEST_SLOW 10u
#elif defined(__has_feature)
#if __has_feature(thread_sanitizer)
#define TEST_SLOW 10u
#endif
#endif

#if !defined(TEST_SLOW) && defined(BILROST_SANITIZED)
#define TEST_SLOW 3u
#elif !defined(TEST_SLOW)
#define TEST_SLOW 1u
#endif

static inline unsigned test_time_scale(void)
{
    const char *text = getenv("TEST_TIME_SCALE");
    unsigned scale = text ? (unsigned)strtoul(text, NULL, 10) : 0;
    return scale > 0 ? scale : 1;
}

/* usec_t or seconds: multiplied by the slowdown of the sanitizer, and by TEST_TIME_SCALE. */
#define TEST_PATIENCE(time) ((time)*TEST_SLOW * test_time_scale())

/* How often a test repeats random input. Sanitizers find races and wrong accesses, which need fewer
 * repetitions than wrong results. */
#define TEST_REPEATS(count) ((count) < TEST_SLOW ? (count) : (count) / TEST_SLOW)
