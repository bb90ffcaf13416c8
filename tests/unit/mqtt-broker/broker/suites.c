/* The suites of broker.  SPDX-License-Identifier: Apache-2.0 */
#include "unit/mqtt-broker/broker/suites.h"

#include "lib/steady_clock.h"

Suite *unit_suites(int i)
{
    static Suite *(*const suite[])(void) = {
        suite_lost_route,      suite_slow,      suite_limit,    suite_peer,
        suite_contact,         suite_share,     suite_connect,  suite_loop_link,
        suite_settings_update, suite_arrivals,  suite_forward,  suite_loss,
        suite_local_subs,      suite_move_rate, suite_versions, suite_demand};
    return i < (int)countof(suite) ? suite[i]() : NULL;
}

void suites_skip_time(usec_t time)
{
    atomic_fetch_add(&steady_now, time);
}
