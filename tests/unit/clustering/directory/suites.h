/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "unit/unit.h"

TCase *test_case_members(void);
TCase *test_case_moves(void);
