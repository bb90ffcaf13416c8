/* Small histories, and what the model of one broker finds in them.  SPDX-License-Identifier: Apache-2.0
 *
 *   SECONDS KIND FIELD=VALUE...   a line of a history (sim/model/history.def)
 *   check                         prints the findings in the lines so far
 *   undo lines=N                  removes the last lines, to try another end */
#include "base/mem.h"
#include "golden/lib/scenario.h"
#include "sim/model/check.h"

static void findings_print(struct history *h, struct buf *trace)
{
    struct check_result result;
    check_history(h, &result);
    if (result.finding_count == 0)
        buf_printf(trace, "= right\n");
    for (size_t i = 0; i < result.finding_count; i++)
        buf_printf(trace, "= %s: %s\n", result.finding[i].kind, result.finding[i].text);
}

static void command(void *arg, struct str line, struct buf *trace)
{
    struct history *h = arg;
    if (str_eq(scenario_verb(line), STR("check")))
        findings_print(h, trace);
    else if (str_eq(scenario_verb(line), STR("undo")))
        h->count -= usec_min(scenario_num(line, "lines", 1), h->count);
    else if (history_parse(h, line) != 0)
        buf_printf(trace, "= this is no line of a history\n");
}

static void *begin(void)
{
    return mem_new(sizeof(struct history));
}

static void end(void *arg)
{
    history_deinit(arg);
    mem_free(arg);
}

int main(void)
{
    return scenario_play("tests/golden/model", begin, command, end);
}
