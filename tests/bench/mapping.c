/* The processor time for five fields of a payload of 256 bytes.  SPDX-License-Identifier: Apache-2.0 */
#include "mapping/mapping.h"

#include "bench/bench.h"

#define COUNT 500000
#define FIELDS                                                                                     \
    "[\"at:iso:/Time\", \"total:/ENERGY/Total\", \"power:int:/ENERGY/Power\", "                    \
    "\"temp:float:/AM2301/Temperature\", \"unit:/TempUnit\"]"
#define PAYLOAD                                                                                    \
    "{\"Time\":\"2026-05-01T14:30:00\",\"ENERGY\":{\"Total\":1234.56789,\"Yesterday\":1.204,"      \
    "\"Today\":0.731,\"Period\":4,\"Power\":48,\"ApparentPower\":61,\"Factor\":0.79,\"Voltage\":"  \
    "231,"                                                                                         \
    "\"Current\":0.264},\"AM2301\":{\"Temperature\":21.5,\"Humidity\":48.2,\"DewPoint\":10.125},"  \
    "\"TempUnit\":\"C\"}"
static_assert(sizeof PAYLOAD - 1 == 256, "as the heading says");

static void measure(const char *what, struct mapping_conf conf)
{
    struct mapping_result r = {0};
    struct codec_msg msg = {.topic = STR("tele/cellar/SENSOR"), .payload = STR(PAYLOAD)};
    struct codec_json *fields = codec_json_parse(STR(FIELDS), r.reason);
    conf.fields = fields;
    struct mapping *m = mapping_new(&conf, r.reason);
    double began = bench_cpu();
    for (uint64_t i = 0; i < COUNT; i++)
        must(mapping_apply(m, &(struct mapping_input){&msg, 1, i, i, STR("")}, &r) ==
             MAPPING_RECORDS);
    bench_line(what, (bench_cpu() - began) * 1e6 / COUNT, "us (target: 10)");
    mapping_result_deinit(&r);
    mapping_free(m);
    codec_json_free(fields);
}

int main(void)
{
    measure("five fields as a JSON object", (struct mapping_conf){0});
    measure("five fields as a point", (struct mapping_conf){.measurement = STR("climate")});
    measure("five fields for a table", (struct mapping_conf){.is_for_table = true});
    return 0;
}
