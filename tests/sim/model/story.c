/* Prints the part of a history that leads to a finding.  SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "sim/model/check.h"

#define SCENE_LINES 20 /* on each side of its center */
#define RUN_EDGE 4     /* lines at each end of a long run of messages */
#define AFTER_USEC (50 * USEC_MSEC)
#define NEAR_USEC USEC_SEC

struct selection {
    const struct history_line **line; /* NULL: it was cut */
    size_t count;
    const struct history_line *origin; /* the first line of the message of the finding, or NULL */
};

static bool is_about_message(const struct history_line *line)
{
    return line->kind == HISTORY_PUBLISH || line->kind == HISTORY_PUBACK ||
           line->kind == HISTORY_RECEIVE;
}

static bool is_same(const char *a, const char *b)
{
    return str_eq(str_of(a), str_of(b));
}

/* What decides whether a line belongs to the story. */
struct plot {
    const struct check_finding *finding;
    const struct history_line **sent;  /* by the number of each message: its first line */
    const struct history_line *origin; /* the same for the message of the finding, or NULL */
};

static bool is_involved(const struct plot *p, const char *client)
{
    return !p->finding->client[0] || is_same(client, p->finding->client) ||
           (p->origin && is_same(client, p->origin->client));
}

static bool is_near(usec_t a, usec_t b)
{
    return a < b + NEAR_USEC && b < a + NEAR_USEC;
}

/* Other messages matter only if they may have raced with that of the finding, or with the finding itself. */
static bool is_rival(const struct plot *p, const struct history_line *line)
{
    const struct check_finding *f = p->finding;
    const struct history_line *sent = p->sent[line->message];
    const char *topic = sent ? sent->topic : line->topic;
    if (f->topic[0] && !is_same(topic, f->topic))
        return false;
    if (!is_involved(p, line->client) && (line->kind == HISTORY_RECEIVE || !f->topic[0]))
        return false;
    return is_near(line->at, f->at) || (p->origin && sent && is_near(sent->at, p->origin->at));
}

static bool is_worth_telling(const struct plot *p, const struct history_line *line)
{
    if (line->kind == HISTORY_ACKNOWLEDGE || line->kind == HISTORY_CLUSTER)
        return false;
    if (is_about_message(line))
        return (p->origin && line->message == p->origin->message) || is_rival(p, line);
    if (!line->client || !p->finding->client[0] || is_same(line->client, p->finding->client))
        return true;
    return is_involved(p, line->client) && is_near(line->at, p->origin->at);
}

static struct plot plot_make(const struct history *h, const struct check_finding *f)
{
    uint32_t last_message = 0;
    for (size_t i = 0; i < h->count; i++)
        if (h->line[i].message > last_message)
            last_message = h->line[i].message;

    struct plot p = {.finding = f, .sent = mem_new(((size_t)last_message + 1) * sizeof *p.sent)};
    for (size_t i = h->count; i-- > 0;)
        if (h->line[i].kind == HISTORY_PUBLISH || h->line[i].kind == HISTORY_WILL)
            p.sent[h->line[i].message] = &h->line[i];
    p.origin = p.sent[f->message];
    return p;
}

static struct selection selection_make(const struct history *h, const struct check_finding *f)
{
    struct plot p = plot_make(h, f);
    struct selection s = {.line = mem_new((h->count + 1) * sizeof *s.line), .origin = p.origin};
    for (size_t i = 0; i < h->count && h->line[i].at <= f->at + AFTER_USEC; i++)
        if (is_worth_telling(&p, &h->line[i]))
            s.line[s.count++] = &h->line[i];
    mem_free(p.sent);
    return s;
}

static bool may_be_cut(const struct selection *s, size_t index)
{
    const struct history_line *line = s->line[index];
    return is_about_message(line) && !(s->origin && line->message == s->origin->message);
}

static size_t run_end(const struct selection *s, size_t first)
{
    size_t end = first + 1;
    while (end < s->count && may_be_cut(s, first) && may_be_cut(s, end))
        end++;
    return end;
}

/* Long runs of messages lose their middle. */
static void runs_cut(struct selection *s)
{
    for (size_t first = 0, end; first < s->count; first = end) {
        end = run_end(s, first);
        for (size_t i = first + RUN_EDGE; i + RUN_EDGE < end; i++)
            s->line[i] = NULL;
    }
}

static void keep_around(const struct selection *s, size_t center, bool *is_kept)
{
    for (size_t i = center, left = SCENE_LINES; i-- > 0 && left > 0; left -= s->line[i] != NULL)
        is_kept[i] = true;
    for (size_t i = center, left = SCENE_LINES; i < s->count && left > 0; i++) {
        is_kept[i] = true;
        left -= s->line[i] != NULL;
    }
}

/* A story that is still long keeps two scenes: the sending of the message, and the finding. */
static void scenes_cut(struct selection *s)
{
    bool *is_kept = mem_new(s->count + 1);
    keep_around(s, s->count, is_kept);
    for (size_t i = 0; i < s->count; i++)
        if (s->origin && s->line[i] == s->origin)
            keep_around(s, i, is_kept);

    for (size_t i = 0; i < s->count; i++)
        s->line[i] = is_kept[i] ? s->line[i] : NULL;
    mem_free(is_kept);
}

void check_story(const struct history *h, const struct check_finding *f, struct buf *out)
{
    struct selection s = selection_make(h, f);
    runs_cut(&s);
    scenes_cut(&s);

    for (size_t i = 0, cut_count = 0; i < s.count; i++) {
        if (!s.line[i]) {
            cut_count++;
            continue;
        }
        if (cut_count > 0)
            buf_printf(out, "  (%zu lines)\n", cut_count);
        cut_count = 0;
        buf_put_str(out, STR("  "));
        history_line_format(s.line[i], out);
    }
    mem_free(s.line);
}
