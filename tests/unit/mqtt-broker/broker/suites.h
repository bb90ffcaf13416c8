/* The suites of broker.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/usec.h"
#include "unit/unit.h"

/* Advances the clocks of the process. */
void suites_skip_time(usec_t time);

Suite *suite_arrivals(void);
Suite *suite_demand(void);
Suite *suite_forward(void);
Suite *suite_loss(void);
Suite *suite_local_subs(void);
Suite *suite_lost_route(void);
Suite *suite_slow(void);
Suite *suite_limit(void);
Suite *suite_peer(void);
Suite *suite_contact(void);
Suite *suite_share(void);
Suite *suite_connect(void);
Suite *suite_loop_link(void);
Suite *suite_settings_update(void);
Suite *suite_move_rate(void);
Suite *suite_versions(void);
