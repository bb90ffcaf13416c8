/* The answers to health probes.  SPDX-License-Identifier: Apache-2.0 */
#include <string.h>

#include "base/must.h"
#include "health/report.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct health_report report, again;
    struct buf b = {0};
    memset(&report, 0, sizeof report); /* with their padding */
    memset(&again, 0, sizeof again);
    if (!health_report_decode(str_view(data, size), &report))
        return 0;
    health_report_encode(&report, &b);
    must(health_report_decode(buf_str(&b), &again) && memcmp(&report, &again, sizeof again) == 0);
    buf_deinit(&b);
    return 0;
}
