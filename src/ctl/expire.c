/* Removes old sessions or retained messages in rounds, as a million take longer than a request may.
 * SPDX-License-Identifier: Apache-2.0 */
#include "ctl/expire.h"

#include <stdio.h>

#include "ctl/json.h"
#include "ctl/line.h"
#include "ctl/progress.h"

#define ROUND_COUNT 20000u

struct expiry {
    const struct ctl_options *options;
    const char *path, *age;
    bool has_limit;
    struct codec_json *answer; /* of the last round */
};

/* An older node has no limit.  So the first round prints no refusal, and is repeated without one. */
static int round_run(struct expiry *e)
{
    struct ctl_draft d = {.method = "DELETE", .path = e->path};
    ctl_draft_param(&d, "tenant_id", str_of(e->options->tenant));
    ctl_draft_param(&d, "expiry_seconds", str_of(e->age));
    if (e->has_limit)
        ctl_draft_number(&d, "limit", ROUND_COUNT);
    if (text_of(e->answer, "after").n > 0)
        ctl_draft_param(&d, "after", text_of(e->answer, "after"));

    struct buf body = {0};
    struct ctl_call call = ctl_draft_call(&d);
    bool is_question = e->has_limit && e->answer == NULL;
    int code = is_question ? ctl_call_question(e->options, &call, &body)
                           : ctl_call(e->options, &call, &body);

    char ignored[CODEC_JSON_ERROR_MAX];
    codec_json_free(e->answer);
    e->answer = code == 0 ? codec_json_parse(buf_str(&body), ignored) : NULL;
    buf_deinit(&body);
    ctl_draft_deinit(&d);
    return code;
}

/* Sessions have no position: each round takes the oldest ones. */
static bool has_more(const struct expiry *e)
{
    if (strcmp(e->path, "/session") == 0)
        return e->has_limit && number_of(e->answer, "removed") >= ROUND_COUNT;
    return text_of(e->answer, "after").n > 0;
}

int ctl_expire(const struct ctl_options *o, const char *path, const char *age)
{
    struct expiry e = {.options = o, .path = path, .age = age, .has_limit = true};
    int code = round_run(&e);
    if (code == CTL_EXIT_REFUSED) {
        e.has_limit = false;
        code = round_run(&e);
    }

    unsigned long long total = number_of(e.answer, "removed");
    while (code == 0 && has_more(&e)) {
        ctl_progress("%llu are removed so far", total);
        code = round_run(&e);
        total += number_of(e.answer, "removed");
    }

    if (code == 0)
        printf(o->is_json ? "{\"removed\":%llu}\n" : "removed: %llu\n", total);
    else if (total > 0)
        fprintf(stderr, "bilrostctl: %llu are removed: repeat the command for the others\n", total);
    codec_json_free(e.answer);
    return code;
}
