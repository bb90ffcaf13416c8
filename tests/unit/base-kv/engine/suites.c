/* The suites of engine.  SPDX-License-Identifier: Apache-2.0 */
#include "unit/unit.h"

Suite *suite_dir(void);
Suite *suite_fs(void);
Suite *suite_log(void);
Suite *suite_state(void);
Suite *suite_compact(void);
Suite *suite_verify(void);
Suite *suite_damage(void);
Suite *suite_names(void);
Suite *suite_deleted(void);

Suite *unit_suites(int i)
{
    switch (i) {
    case 0:
        return suite_dir();
    case 1:
        return suite_fs();
    case 2:
        return suite_log();
    case 3:
        return suite_state();
    case 4:
        return suite_verify();
    case 5:
        return suite_compact();
    case 6:
        return suite_damage();
    case 7:
        return suite_names();
    case 8:
        return suite_deleted();
    default:
        return NULL;
    }
}
