/* Removes old sessions or retained messages in rounds, as a million take longer than a request may.
 * SPDX-License-Identifier: Apache-2.0 */
#include "ctl/commands/expire.h"

#include <stdio.h>
#include <unistd.h>

#include "ctl/core/json.h"
#include "ctl/import/line.h"
#include "ctl/core/progress.h"

#define ROUND_COUNT 20000u
#define FAILURES_MAX 5 /* in a row */
#define TRY_LATER "TRY_LATER: "

struct expiry {
    const struct ctl_options *options;
    const char *path, *age;
    bool is_more;
    struct buf after, body;
    unsigned long long total;
};

static int round_send(struct expiry *e, bool prints_refusal)
{
    struct ctl_draft d = {.method = "DELETE", .path = e->path};
    ctl_draft_param(&d, "tenant_id", str_of(e->options->tenant));
    ctl_draft_param(&d, "expiry_seconds", str_of(e->age));
    ctl_draft_number(&d, "limit", ROUND_COUNT);
    if (e->after.n > 0)
        ctl_draft_param(&d, "after", buf_str(&e->after));

    struct ctl_call call = ctl_draft_call(&d);
    int code = (prints_refusal ? ctl_call : ctl_call_question)(e->options, &call, &e->body);
    ctl_draft_deinit(&d);
    return code;
}

/* Such an answer continues with the number of those that were removed before the failure. */
static bool take_interruption(struct expiry *e)
{
    struct str rest = buf_str(&e->body), word;
    uint64_t count;
    if (!str_has_prefix(rest, STR(TRY_LATER)))
        return false;

    rest = str_view(rest.p + strlen(TRY_LATER), rest.n - strlen(TRY_LATER));
    if (str_next(&rest, ' ', &word) && str_to_u64(word, &count))
        e->total += count;
    return true;
}

static bool is_limit_unknown(struct str refusal)
{
    struct str sign = STR(" has no parameter limit");
    return refusal.n > 0 && memmem(refusal.p, refusal.n, sign.p, sign.n);
}

static int round_run(struct expiry *e)
{
    int code = round_send(e, /*prints_refusal=*/false);
    unsigned failure_count = 0;
    while (code == CTL_EXIT_REFUSED && take_interruption(e) && ++failure_count < FAILURES_MAX) {
        sleep(1);
        code = round_send(e, /*prints_refusal=*/false);
    }

    if (code == CTL_EXIT_REFUSED && is_limit_unknown(buf_str(&e->body)))
        return ctl_report_old_node(e->options);
    if (code == CTL_EXIT_REFUSED)
        code = round_send(e, /*prints_refusal=*/true);
    if (code != 0)
        return code;

    struct codec_json *answer = ctl_line_parse(buf_str(&e->body));
    e->total += number_of(answer, "removed");
    e->is_more = codec_json_bool(GET(answer, "more"));
    e->after.n = 0;
    buf_put_str(&e->after, text_of(answer, "after"));
    codec_json_free(answer);
    return 0;
}

int ctl_expire(const struct ctl_options *o, const char *path, const char *age)
{
    struct expiry e = {.options = o, .path = path, .age = age};
    int code;
    do {
        ctl_progress("%llu are removed so far", e.total);
        code = round_run(&e);
    } while (code == 0 && e.is_more);

    if (code == 0)
        printf(o->is_json ? "{\"removed\":%llu}\n" : "removed: %llu\n", e.total);
    else if (e.total > 0)
        fprintf(stderr, "bilrostctl: %llu are removed: repeat the command for the others\n",
                e.total);
    buf_deinit(&e.after);
    buf_deinit(&e.body);
    return code;
}
