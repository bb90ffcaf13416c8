/* SPDX-License-Identifier: Apache-2.0 */
#include "unit/unit.h"

Suite *triage_suite(void);
Suite *succession_suite(void);

Suite *unit_suites(int i)
{
    return i == 0 ? triage_suite() : i == 1 ? succession_suite() : NULL;
}
