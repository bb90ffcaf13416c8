/* Definitions: an accepted one does not change when it is merged again, and its rules map any topic.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The input is a line of JSON, and a topic. */
#include "definition/connector.h"

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n);

static void connector_try(const struct codec_json *patch, struct str topic)
{
    char error[DEFINITION_ERROR_MAX];
    struct buf once = {0}, twice = {0};
    struct definition_change change = {STR("c"), STR(""), STR("t"), 1, patch};
    if (definition_connector_merge(&change, &once, error)) {
        struct definition_connector c;
        struct definition_rules rules;
        change.old = buf_str(&once);
        must(definition_connector_merge(&change, &twice, error));
        must(str_eq(buf_str(&once), buf_str(&twice)));
        definition_connector_init(&c, buf_str(&once));
        must(definition_rules_init(&rules, c.rules, error));
        must(definition_rules_map(&rules, DEFINITION_LOCAL, topic, &twice) <= 2);
        must(definition_rules_map(&rules, DEFINITION_REMOTE, topic, &twice) <= 2);
        definition_rules_deinit(&rules);
        definition_connector_deinit(&c);
    }
    buf_deinit(&once);
    buf_deinit(&twice);
}

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n)
{
    char error[DEFINITION_ERROR_MAX];
    struct buf once = {0}, twice = {0};
    struct str rest = str_view(p, n), line;
    struct codec_json *patch = str_next(&rest, '\n', &line) ? codec_json_parse(line, error) : NULL;
    if (codec_json_kind(patch) == CODEC_JSON_OBJECT) {
        connector_try(patch, rest.p ? rest : STR(""));
        if (definition_queue_merge(STR("q"), STR(""), patch, &once, error)) {
            must(definition_queue_merge(STR("q"), buf_str(&once), patch, &twice, error));
            must(str_eq(buf_str(&once), buf_str(&twice)));
        }
    }
    codec_json_free(patch);
    buf_deinit(&once);
    buf_deinit(&twice);
    return 0;
}
