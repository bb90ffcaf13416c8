/* Mappings: each record is one line, and valid JSON where it should be. The scanner takes all that
 * Jansson takes.  SPDX-License-Identifier: Apache-2.0
 *
 * The input is a line with the keys of a connector, and a payload. */
#include "definition/connector.h"
#include "mapping/mapping_priv.h"

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n);

static void records_check(const struct definition_connector *c, struct str payload)
{
    struct mapping_result r = {0};
    struct mapping_record record;
    struct buf url = {0};
    struct codec_msg msg = {.topic = STR("a/007/\" ,"), .payload = payload};
    struct mapping *m = definition_connector_mapping_new(c, r.reason);
    enum mapping_verdict verdict =
        mapping_apply(m, &(struct mapping_input){&msg, 1, 2, 3, STR("")}, &r);
    must((verdict == MAPPING_RECORDS) == (r.count > 0) &&
         (verdict < MAPPING_SKIPPED || r.reason[0]));
    for (struct str rest = buf_str(&r.records), token; mapping_record_next(&rest, &record);
         r.count--) {
        const char *why = mapping_scan_check(record.text, &token);
        if (c->kind == DEFINITION_POSTGRESQL || c->content_type.n > 0)
            continue;
        must(!memchr(record.text.p, '\n', record.text.n));
        must(c->measurement.n > 0 || !why || strstr(why, "deeper"));
        url.n = 0;
        if (c->url.n > 0 && mapping_url_put(m, c->url, msg.topic, record.values, &url, r.reason))
            must(!memchr(url.p, ' ', url.n));
    }
    must(r.count == 0);
    buf_deinit(&url);
    mapping_result_deinit(&r);
    mapping_free(m);
}

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n)
{
    char error[DEFINITION_ERROR_MAX];
    struct definition_connector c;
    struct buf text = {0};
    struct str payload = str_view(p, n), keys, token;
    if (!str_next(&payload, '\n', &keys) || !payload.p)
        return 0;
    struct codec_json *patch = codec_json_parse(keys, error),
                      *tree = codec_json_parse(payload, error);
    const char *why = mapping_scan_check(payload, &token);
    /* Jansson overlooks a NUL behind a number. */
    must(!tree || !why || strstr(why, "deeper") || memchr(payload.p, 0, payload.n));
    if (definition_connector_merge(
            &(struct definition_change){STR("c"), STR(""), STR("t"), 1, patch}, &text, error)) {
        definition_connector_init(&c, buf_str(&text));
        records_check(&c, payload);
        definition_connector_deinit(&c);
    }
    buf_deinit(&text);
    codec_json_free(tree);
    codec_json_free(patch);
    return 0;
}
