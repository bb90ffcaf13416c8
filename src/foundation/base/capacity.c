/* Implements capacity.h.  SPDX-License-Identifier: Apache-2.0 */
#include "base/capacity.h"

size_t capacity(const char *name, size_t usual, size_t least)
{
    (void)name, (void)least;
    return usual;
}
