/* The alarms of a connector.  SPDX-License-Identifier: Apache-2.0 */
#include "api/connectors/connectors_priv.h"
#include "base/escape.h"
#include "definition/connector.h"

#define GET(j, key) codec_json_get(j, key)
#define FAILING_SEC_MAX 60u /* a shorter outage of a target raises no alarm */
#define STANDBY_SEC_MAX 10u /* a standby reconnects after each edit */
#define YIELDED_SEC_MAX 900u
#define REJECTED_SEC_MAX 3600u /* of the alarm about a dead letter */

struct subject {
    struct api_alarms *alarms;
    const char *name;
    struct str tenant;
};

struct alarm {
    const char *level, *what;
    const char *remedy; /* a blank or a dot at its end stands before the name of the connector */
    const struct codec_json *host, *detail;
};

static void alarm_add(const struct subject *s, struct alarm a)
{
    struct buf what = {0}, remedy = {0};
    buf_printf(&what, "connector %s %s", s->name, a.what);
    escape_put(&what, codec_json_text(a.host));
    buf_put_str(&what, a.detail ? STR(": ") : STR(""));
    escape_put(&what, codec_json_text(a.detail));
    buf_put_u8(&what, 0);
    buf_printf(&remedy, "%s%s", a.remedy,
               strchr(" .", a.remedy[strlen(a.remedy) - 1]) ? s->name : "");
    if (strstr(a.remedy, "queue") && !str_eq(s->tenant, STR("default"))) {
        buf_put_str(&remedy, STR("; these commands need --tenant "));
        escape_put(&remedy, s->tenant);
    }
    buf_put_u8(&remedy, 0);
    api_alarm_add(s->alarms, a.level, (char *)what.p, (char *)remedy.p);
    buf_deinit(&what);
    buf_deinit(&remedy);
}

static bool has_state(const struct codec_json *report, const char *state)
{
    return str_eq(codec_json_text(GET(report, "state")), str_of(state));
}

static void check_active(const struct subject *s, const struct codec_json *report)
{
    const struct codec_json *rejected = GET(report, "rejectedSecondsAgo");
    bool is_paused = has_state(report, "paused");
    struct alarm a = {.level = is_paused ? "critical" : "warning", .detail = GET(report, "error")};
    if (!GET(report, "activeAt")) {
        a.what = "is active on no host";
        a.remedy = is_paused ? "remove this cause on the hosts of bilrost-connect"
                             : "wait some seconds; if it stays: journalctl -u bilrost-connect";
    } else if (is_paused || codec_json_u64(GET(report, "failingSeconds")) >= FAILING_SEC_MAX) {
        a.what = is_paused ? "is paused" : "does not reach its target";
        a.remedy = "its messages wait; bilrostctl connector test NAME finds the cause; if only the "
                   "first message is bad: bilrostctl queue skip " DEFINITION_CONNECTOR_QUEUE;
    } else if (rejected && codec_json_u64(rejected) < REJECTED_SEC_MAX) {
        a.what = "has rejected messages in the last hour";
        a.remedy = "read the reasons (bilrostctl queue show " DEFINITION_DEAD_QUEUE
                   "), remove the cause, then: bilrostctl queue retry " DEFINITION_CONNECTOR_QUEUE;
    }
    if (a.what)
        alarm_add(s, a);
}

/* While the active host fails too, the target is probably down for all. A check cannot see each fault that
 * has made a host yield, such as a wrong token. */
static void check_standby(const struct subject *s, const struct codec_json *host, bool is_running)
{
    bool is_failing = codec_json_u64(GET(host, "failingSeconds")) >= STANDBY_SEC_MAX;
    const struct codec_json *yielded = GET(host, "yieldedSecondsAgo");
    struct alarm a = {"warning", "could not take over on the standby ",
                      "remove the cause, then: bilrostctl connector test ", GET(host, "host"),
                      is_running ? GET(host, is_failing ? "error" : "standbyError") : NULL};
    if (!a.detail && yielded && codec_json_u64(yielded) < YIELDED_SEC_MAX) {
        a.what = "has recently failed on ";
        a.detail = GET(host, "error");
    }
    if (a.detail && !GET(host, "activeAt"))
        alarm_add(s, a);
}

void api_connector_alarms(struct api_alarms *alarms, struct str connector,
                          const struct codec_json *report, bool has_service)
{
    struct codec_json *c = api_json_parse(connector);
    struct subject s = {alarms, codec_json_text(GET(c, "name")).p,
                        codec_json_text(GET(GET(c, "definition"), "tenant"))};
    if (has_service)
        check_active(&s, report);
    else
        alarm_add(&s,
                  (struct alarm){.level = "critical",
                                 .what = "is active on no host: bilrost-connect runs nowhere",
                                 .remedy = "install bilrost-connect on the hosts, and start it"});
    for (size_t i = 0; i < codec_json_count(GET(c, "hosts")); i++) {
        const struct codec_json *host = codec_json_at(GET(c, "hosts"), i);
        check_standby(&s, host, has_state(report, "running"));
        if (GET(host, "gap"))
            alarm_add(&s, (struct alarm){.level = "warning",
                                         .what = "has a gap",
                                         .remedy = "it fills gaps from kept messages: set the key "
                                                   "keep of the queue " DEFINITION_CONNECTOR_QUEUE,
                                         .detail = GET(host, "gap")});
    }
    codec_json_free(c);
}
