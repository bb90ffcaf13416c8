/* The clients of the simulator, against real nodes. real/README.md describes them.
 * SPDX-License-Identifier: Apache-2.0 */
#include <arpa/inet.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/mem.h"
#include "sim/clients/play.h"
#include "sim/clients/worlds.h"
#include "sim/model/check.h"
#include "sim/real/system.h"

#define STEP_USEC (100 * USEC_MSEC)

/* The line `recovery` comes when the cluster has all its replicas again, and each node is ready. */
#define RECOVERY_SEC 3

/* The model expects jobs of a group only from a member that has been connected for ten seconds. */
#define CALM_USEC (9 * USEC_SEC)
#define AUDIT_USEC (1500 * USEC_MSEC)
#define PATIENCE_USEC (60 * USEC_SEC)

static const char usage[] =
    "Usage: real-clients SEED FAULTS HISTORY ADDRESS:PORT...\n"
    "       real-clients HISTORY\n"
    "Plays until SIGTERM, and writes and checks the file HISTORY. It takes over each line that is\n"
    "appended to the file FAULTS. The second form checks a history again.\n";

static volatile sig_atomic_t must_end;
static int faults_fd;

/* ---- files ---- */

static int file_open(const char *path, int flags)
{
    int fd = open(path, flags, 0644);
    if (fd < 0)
        play_fail("%s: %m", path);
    return fd;
}

static void rest_read(int fd, struct buf *out)
{
    const size_t step = 4096;
    for (ssize_t n; (n = read(fd, buf_reserve(out, step), step)) > 0;)
        out->n += (size_t)n;
}

/* A fault is written down before it begins, so the history has it before any of its effects. */
static void faults_read(void)
{
    static struct buf text;
    rest_read(faults_fd, &text);

    for (const uint8_t *end; text.n > 0 && (end = memchr(text.p, '\n', text.n)) != NULL;) {
        struct buf line = {0};
        usec_t now = sys_now();
        buf_printf(&line, "%llu.%06llu %.*s", (unsigned long long)(now / USEC_SEC),
                   (unsigned long long)(now % USEC_SEC), (int)(end - text.p), text.p);
        if (history_parse(&play.history, buf_str(&line)) != 0)
            play_fail("this is no line of a history: %.*s", STR_ARG(buf_str(&line)));
        buf_deinit(&line);
        buf_drop(&text, (size_t)(end + 1 - text.p));
    }
}

static void history_write(const char *path)
{
    struct buf text = {0};
    for (size_t i = 0; i < play.history.count; i++)
        history_line_format(&play.history.line[i], &text);

    int fd = file_open(path, O_WRONLY | O_CREAT | O_TRUNC);
    if (write(fd, text.p, text.n) != (ssize_t)text.n)
        play_fail("%s cannot be written", path);
    close(fd);
    buf_deinit(&text);
}

/* ---- findings ---- */

static const struct check_finding *first_new(const struct check_result *r)
{
    const struct check_finding *first = NULL;
    for (const struct check_finding *f = r->finding; f < r->finding + r->finding_count; f++)
        if (!check_is_known(f->kind) && (!first || f->at < first->at))
            first = f;
    return first;
}

/* Returns the exit status. */
static int result_print(const struct history *h, const struct check_result *r)
{
    for (const struct check_finding *f = r->finding; f < r->finding + r->finding_count; f++)
        printf("%s %s: %s, at %.6f\n", check_is_known(f->kind) ? "known:" : "FAULT:", f->kind,
               f->text, (double)f->at / 1e6);

    struct buf story = {0};
    if (first_new(r))
        check_story(h, first_new(r), &story);
    printf("%.*sthe model has demanded %llu deliveries in %zu lines\n", STR_ARG(buf_str(&story)),
           (unsigned long long)r->due_count, h->count);
    buf_deinit(&story);
    return first_new(r) != NULL;
}

static int file_check(const char *path)
{
    static struct check_result result;
    static struct history history;
    static struct buf text;
    rest_read(file_open(path, O_RDONLY), &text);

    size_t wrong = history_parse(&history, buf_str(&text));
    if (wrong != 0)
        play_fail("%s:%zu: this is no line of a history", path, wrong);
    check_history(&history, &result);
    return result_print(&history, &result);
}

/* ---- the run ---- */

static void on_sigterm(int number)
{
    (void)number;
    must_end = true;
}

/* The caller causes the faults. */
static void skip(const struct action *a)
{
    (void)a;
}

static void rounds_play(const struct settings *settings)
{
    for (uint32_t round = 0; !must_end; round++) {
        struct scenario *s = mem_new(sizeof *s); /* the clients keep pointers into it */
        s->settings = *settings;
        round_draw(round, s);

        usec_t end_at = sys_now() + s->action[s->count - 1].at;
        play_plan(s->action, s->action + s->count, skip);
        while (!must_end && sys_now() < end_at)
            sys_run_until(sys_now() + STEP_USEC);
    }
}

/* A real cluster is mostly quiet much sooner than it has to be. So an early audit counts if it finds nothing,
 * and is repeated otherwise. */
static void quiet_check(usec_t deadline, struct check_result *out)
{
    play_wind_down();
    sys_run_until(sys_now() + CALM_USEC);

    for (uint32_t attempt = 0;; attempt++) {
        play_audit(attempt % play.settings->node_count, AUDIT_USEC);
        size_t quiet = play.history.count - 1;
        while (play.history.line[quiet].kind != HISTORY_QUIET)
            quiet--;

        check_history(&play.history, out);
        if (sys_now() > deadline || (play_is_at_rest() && !first_new(out)))
            return;
        play.history.line[quiet] =
            (struct history_line){.at = play.history.line[quiet].at, .kind = HISTORY_NOTE};
    }
}

/* The cluster has its default settings, and no named queue. */
static void settings_fit(struct settings *s, uint32_t node_count)
{
    s->node_count = s->server_count = node_count;
    s->tiny_percent = 0;
    for (struct profile *p = s->client; p < s->client + s->client_count; p++)
        if (p->group && str_has_prefix(str_of(p->group), STR("$queue/"))) {
            p->group = "$share/g/" JOB_FILTER;
            p->refusal_percent = 0;
        }
}

static bool address_parse(const char *text, struct sockaddr_in *out)
{
    char host[INET_ADDRSTRLEN];
    struct str rest = str_of(text), first;
    uint64_t port;
    if (!str_next(&rest, ':', &first) || !str_to_u64(rest, &port) || port > UINT16_MAX)
        return false;

    str_copy(host, sizeof host, first);
    *out = (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons((uint16_t)port)};
    return inet_pton(AF_INET, host, &out->sin_addr) == 1;
}

static usec_t patience_usec(void)
{
    uint64_t scale;
    return str_to_u64(str_of(getenv("TEST_TIME_SCALE")), &scale) ? scale * PATIENCE_USEC
                                                                 : PATIENCE_USEC;
}

static int world_play(const struct settings *s, const char *history_path)
{
    static struct check_result result;
    static char prefix[32];
    snprintf(prefix, sizeof prefix, "w%llu/", (unsigned long long)s->seed);
    play_begin(s, prefix, /*is_verbose=*/false);

    /* The nodes share the processors with other programs, so nothing is as prompt as in a healthy cluster. */
    play_record((struct history_line){
        .kind = HISTORY_CLUSTER, .count = s->node_count, .delay = RECOVERY_SEC});
    play_record((struct history_line){.kind = HISTORY_FAULT, .name = "load", .number = UINT32_MAX});

    rounds_play(s);
    quiet_check(sys_now() + patience_usec(), &result);
    history_write(history_path);
    int status = result_print(&play.history, &result);
    if (!play_is_at_rest() || !play_leave(sys_now() + patience_usec()))
        play_fail("FAULT: the clients do not come to rest");
    return status;
}

int main(int argc, char **argv)
{
    static struct sockaddr_in nodes[NODE_MAX];
    static struct scenario scenario;
    const int first_address = 4;
    uint64_t seed;
    if (argc == 2 && argv[1][0] != '-')
        return file_check(argv[1]);

    bool is_valid = argc > first_address + 1 && argc <= first_address + (int)NODE_MAX &&
                    str_to_u64(str_of(argv[1]), &seed);
    for (int i = first_address; is_valid && i < argc; i++)
        is_valid = address_parse(argv[i], &nodes[i - first_address]);
    if (!is_valid) {
        fputs(usage, stderr);
        return 2;
    }

    faults_fd = file_open(argv[2], O_RDONLY);
    signal(SIGTERM, on_sigterm);
    real_system_init(nodes, faults_read);
    settings_draw(seed, world_find("steady"), &scenario);
    settings_fit(&scenario.settings, (uint32_t)(argc - first_address));
    return world_play(&scenario.settings, argv[3]);
}
