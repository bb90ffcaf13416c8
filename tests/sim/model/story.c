/* Prints the part of a history that leads to a finding.  SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "sim/model/check.h"

#define LINES_MAX 120
#define RUN_EDGE 8 /* lines at each end of a long run of messages */
#define AFTER_USEC (50 * USEC_MSEC)

struct selection {
    const struct history_line **line;
    size_t count;
};

static bool is_about_message(const struct history_line *line)
{
    return line->kind == HISTORY_PUBLISH || line->kind == HISTORY_PUBACK ||
           line->kind == HISTORY_RECEIVE;
}

/* `topics` has the topic of each message so far. */
static bool is_worth_telling(const struct history_line *line, const char *const *topics,
                             const struct check_finding *f)
{
    if (line->kind == HISTORY_ACKNOWLEDGE || line->kind == HISTORY_CLUSTER)
        return false;

    const char *topic = line->topic ? line->topic : topics[line->message];
    return !is_about_message(line) || !f->topic[0] || str_eq(str_of(topic), str_of(f->topic));
}

static struct selection selection_make(const struct history *h, const struct check_finding *f)
{
    uint32_t last_message = 0;
    for (size_t i = 0; i < h->count; i++)
        if (h->line[i].kind != HISTORY_RECEIVE && h->line[i].message > last_message)
            last_message = h->line[i].message;

    const char **topics = mem_new(((size_t)last_message + 1) * sizeof *topics);
    struct selection s = {.line = mem_new((h->count + 1) * sizeof *s.line)};
    for (size_t i = 0; i < h->count && h->line[i].at <= f->at + AFTER_USEC; i++) {
        const struct history_line *line = &h->line[i];
        if (line->kind == HISTORY_PUBLISH)
            topics[line->message] = line->topic;
        if (is_worth_telling(line, topics, f))
            s.line[s.count++] = line;
    }
    mem_free(topics);
    return s;
}

static size_t run_end(const struct selection *s, size_t first)
{
    size_t end = first + 1;
    while (end < s->count && is_about_message(s->line[first]) && is_about_message(s->line[end]))
        end++;
    return end;
}

static void run_format(const struct selection *s, size_t first, size_t end, struct buf *out)
{
    for (size_t i = first; i < end; i++) {
        if (i == first + RUN_EDGE && end - i > RUN_EDGE + 1) {
            buf_printf(out, "  (%zu lines about messages)\n", end - RUN_EDGE - i);
            i = end - RUN_EDGE;
        }
        buf_put_str(out, STR("  "));
        history_line_format(s->line[i], out);
    }
}

void check_story(const struct history *h, const struct check_finding *f, struct buf *out)
{
    struct selection s = selection_make(h, f);
    struct buf all = {0};
    for (size_t first = 0, end; first < s.count; first = end) {
        end = run_end(&s, first);
        run_format(&s, first, end, &all);
    }

    size_t begin = all.n;
    for (size_t count = 0; begin > 0 && count <= LINES_MAX;)
        count += all.p[--begin] == '\n';
    if (begin > 0)
        buf_put_str(out, STR("  (earlier lines)"));
    buf_put(out, all.p + begin, all.n - begin);
    buf_deinit(&all);
    mem_free(s.line);
}
