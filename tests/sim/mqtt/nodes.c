/* Runs the whole node on a simulated host, as main.c of bilrostd does on a real one.
 * SPDX-License-Identifier: Apache-2.0 */
#include <stdlib.h>
#include <unistd.h>

#include "base/hash.h"
#include "net/loop.h"
#include "node/node.h"
#include "sim/mqtt/simulation.h"

#define CLOCK_ERROR_USEC_MAX (3600 * USEC_SEC)

/* Freed memory gets a pattern, so that its use ends the world instead of passing by chance. */
extern const char *malloc_conf;
const char *malloc_conf = "junk:free";

static struct runner {
    uint32_t index;
    struct log log;
    struct node *node;
    struct net_watch *signals;
    struct net_timer second_signal;
    usec_t second_usec;
    bool is_ready;
    void (*look)(struct node *n); /* the next signal calls it, and does not stop the node */
} runners[NODE_MAX];

/* ---- the log ---- */

static const char *cause_in(struct str text)
{
    static const struct {
        const char *name, *why;
    } causes[] = {
#define LOSS(id, name, is_requested, why, remedy) {name, why},
#include "broker/loss.def"
#undef LOSS
    };
    for (size_t i = 0; i < countof(causes); i++)
        if (memmem(text.p, text.n, causes[i].why, strlen(causes[i].why)))
            return causes[i].name;
    play_fail("a drop has no cause: %.*s", STR_ARG(text));
}

/* The text is "dropped 3 messages of QoS 0 ...: WHY". */
static struct history_line drop_of(struct str text)
{
    struct history_line line = {.name = cause_in(text)};
    line.qos = memmem(text.p, text.n, "QoS 0", strlen("QoS 0")) ? 0 : 1;
    line.count = (uint32_t)strtoul(text.p + strlen("dropped "), NULL, 10);
    return line;
}

static void drop_record(struct history_line line, const struct log_field *field, size_t field_count)
{
    line.kind = HISTORY_DROPPED;
    for (size_t i = 0; i < field_count; i++)
        if (strcmp(field[i].key, "client_id") == 0)
            line.client = history_text(&play.history, field[i].value);
    play_record(line);
}

static void on_log(void *arg, enum log_level level, const char *event, struct str text,
                   const struct log_field *field, size_t field_count)
{
    const struct runner *r = arg;
    (void)level;
    if (play.is_verbose) {
        printf("# %.6f node %u %s: %.*s", (double)sys_now() / 1e6, r->index + 1, event,
               STR_ARG(text));
        for (size_t i = 0; i < field_count; i++)
            printf(" %s=%.*s", field[i].key, STR_ARG(field[i].value));
        putchar('\n');
    }
    if (strcmp(event, "messages.dropped") == 0)
        drop_record(drop_of(text), field, field_count);
    else if (strcmp(event, "stores.push.overtaken") == 0)
        drop_record((struct history_line){.name = "overtaken", .count = 1}, field, field_count);
}

/* ---- the process ---- */

static void on_ready(void *arg, const char *status)
{
    (void)status;
    ((struct runner *)arg)->is_ready = true;
}

static void on_failed(void *arg, enum node_outcome outcome, const char *why)
{
    (void)arg, (void)outcome;
    play_fail("a node gives up: %s", why);
}

static void on_second_signal(void *arg, usec_t now)
{
    (void)now;
    node_stop(((struct runner *)arg)->node, /*has_failed=*/false);
}

static void on_signal(void *arg, unsigned events)
{
    struct runner *r = arg;
    (void)events;
    r->signals = net_watch_free(r->signals);
    if (r->look) {
        r->look(r->node);
        return;
    }

    node_stop(r->node, /*has_failed=*/false);
    if (r->second_usec != USEC_NEVER)
        net_timer_set(node_loop(r->node), &r->second_signal,
                      net_loop_now(node_loop(r->node)) + r->second_usec);
}

static void *node_main(void *arg)
{
    struct runner *r = arg;
    char error[NODE_ERROR_MAX];
    int signal_fd = sys_signal_fd();
    struct node_params params = {.conf = node_conf_new(),
                                 .log = &r->log,
                                 .events = {.ready = on_ready, .failed = on_failed, .arg = r},
                                 .version = "simulated",
                                 .processor_count = play.settings->loop_count};

    node_conf_read_file(params.conf, "/etc/bilrostd.conf");
    if (params.conf->error_count > 0 || node_conf_check(params.conf) > 0)
        play_fail("the configuration is wrong: %.*s", STR_ARG(buf_str(&params.conf->errors)));
    if (node_new(&params, error, &r->node) != 0)
        play_fail("a node cannot start: %s", error);

    r->signals = net_watch_new(node_loop(r->node), signal_fd, NET_WATCH_READ, on_signal, r);
    net_timer_init(&r->second_signal, on_second_signal, r);
    node_run(r->node);
    net_timer_del(node_loop(r->node), &r->second_signal);
    node_free(r->node);
    return NULL;
}

void node_start(uint32_t node)
{
    struct runner *r = &runners[node];
    *r = (struct runner){.index = node, .log = {LOG_LEVEL_INFO, on_log, r}};
    sys_process_start(sys_host(node), node_main, r);
}

void node_signal(uint32_t node, usec_t second_usec)
{
    runners[node].second_usec = second_usec;
    sys_process_signal(sys_host(node));
}

bool nodes_are_ready(void)
{
    for (uint32_t node = 0; node < play.settings->node_count; node++)
        if (!runners[node].is_ready)
            return false;
    return true;
}

void nodes_visit(void (*look)(struct node *n))
{
    for (uint32_t node = 0; node < play.settings->node_count; node++) {
        runners[node].look = look;
        sys_process_signal(sys_host(node));
    }
}

/* ---- the configuration ---- */

static void conf_format(const struct settings *s, uint32_t node, struct buf *out)
{
    buf_printf(
        out,
        "data_dir = \"/data\"; console_dir = \"\"; workers = %u; blocking_threads = 2;\n"
        "batch_delay_ms = %u; drain_notice_seconds = 0; memory_max = 1000000000;\n"
        "listeners = ({ kind = \"tcp\"; address = \"10.0.0.%u:%d\"; auth = [\"anonymous\"]; });\n"
        "tenants: { default: { SessionInboxSize = %u; PresenceEnabled = %s; %s }; };\n",
        s->loop_count, s->batch_delay_ms, node + 1, MQTT_PORT, s->queue_limit,
        s->has_presence ? "true" : "false", s->acknowledges_early ? "Durability = 2;" : "");
    buf_printf(out,
               "apiServerConfig: { host = \"10.0.0.%u\"; httpPort = %d; unixSocket = \"\";\n"
               "                   tokenFile = \"/etc/tokens\"; };\n",
               node + 1, API_PORT);
    if (s->node_count > 1)
        buf_printf(out,
                   "clusterConfig: { enable = true; env = \"simulated\"; host = \"10.0.0.%u\";\n"
                   "    insecure = true; seedEndpoints = [\"10.0.0.1:8899\", \"10.0.0.2:8899\"];\n"
                   "    arbiter = %s; };\n",
                   node + 1, node < s->server_count ? "false" : "true");
}

void nodes_install(void)
{
    const struct settings *s = play.settings;
    for (uint32_t node = 0; node < s->node_count; node++) {
        struct sys_host *host = sys_host(node);
        struct buf conf = {0};
        conf_format(s, node, &conf);
        sys_disk_put(host, "/etc", "bilrostd.conf", buf_str(&conf));
        sys_disk_put(host, "/etc", "tokens", STR("admin " API_TOKEN "\n"));
        buf_deinit(&conf);

        if (s->has_wrong_clocks)
            host->wall_error = (int64_t)(hash_u64(s->seed + node) % CLOCK_ERROR_USEC_MAX);
    }
}
