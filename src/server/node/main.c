/* bilrostd: command line, start, reload and stop.  SPDX-License-Identifier: Apache-2.0
 *
 * Nothing is opened before the whole configuration was checked.  A reload with a mistake changes
 * nothing.  systemd is responsible for the background, the user and the process ID. */
#include <errno.h>
#include <getopt.h>
#include <grp.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <sysexits.h>
#include <systemd/sd-daemon.h>
#include <time.h>
#include <unistd.h>

#include "node/life/await_priv.h"
#include "node/process/cgroup_priv.h"
#include "node/process/memory_priv.h"
#include "node/process/notify_priv.h"
#include "node/process/reload_priv.h"
#include "node/process/service_priv.h"
#include "node/process/sink_priv.h"
#include "net/clock.h"
#include "net/loop.h"
#include "base/version.h"
#include "node/node.h"

#define CONF_FILE "/etc/bilrost/bilrostd.conf"
#define ARGUMENTS_MAX 256
#define PASSED_SOCKETS_MAX 64
/* Extends the timeout of systemd while a start or a stop makes progress: replaying the log of a
 * large node takes long, and drain_seconds may exceed the timeout of the unit. */
#define EXTEND_TIMEOUT "EXTEND_TIMEOUT_USEC=30000000"
/* There are no status reports while the data are opened. */
#define EXTEND_TIMEOUT_OPENING "EXTEND_TIMEOUT_USEC=600000000"

extern char **environ;

/* Read by jemalloc.  Without a background thread, jemalloc returns memory only during other calls,
 * so an idle process would keep the memory of clients that have left.  Above oversize_threshold, it
 * would return a buffer at once, and each copy of a large message would pay for fresh pages.
 *
 * The output buffers of a broadcast are freed together and merge into one large extent.  By default,
 * jemalloc would not split that for the small buffers of the next turn, and take fresh pages each time:
 * 800 MB for 40 MB of buffers.  lg_extent_max_active_fit allows the split. */
extern const char *malloc_conf;
const char *malloc_conf =
    "background_thread:true,dirty_decay_ms:5000,muzzy_decay_ms:0,oversize_threshold:0,"
    "lg_extent_max_active_fit:16";

struct options {
    const char *file;
    const char *argument[ARGUMENTS_MAX]; /* of -D */
    size_t argument_count;
    const char *explain, *verify, *reload;
    bool is_test, is_dump, is_document, is_node_id, is_salvage;
};

/* The state of a running bilrostd. */
struct process {
    const struct options *options;
    struct node *node;
    struct node_sink sink;
    struct node_notifier notifier;
    int signal_fd;
    struct net_watch *watch;
    struct net_timer watchdog;
    usec_t watchdog_usec;
    struct {
        unsigned pending_count; /* reloads that some event loop has not applied yet */
        usec_t began;           /* this field and the following ones describe the last reload */
        bool is_refused;
        struct buf text; /* its errors, or the changes that need a restart */
    } reload;
    bool is_ready, is_stopping;
    int exit_code;
};

static const char usage[] =
    "Usage: bilrostd [OPTIONS]\n"
    "A highly available MQTT broker cluster.\n\n"
    "  -c, --config FILE      read FILE and conf.d/*.conf beside it (" CONF_FILE ")\n"
    "  -D NAME=VALUE          set one key; takes precedence over environment and files\n"
    "  -t, --test-config      check the configuration and exit\n"
    "      --reload PID       make the bilrostd with this process ID reload its configuration;\n"
    "                         exit code 78 and the reasons if it rejects the configuration\n"
    "      --dump-config      show all keys in effect, with meanings and origins, and exit\n"
    "      --explain-config KEY  explain one key and exit\n"
    "      --node-id          show the node's identifier (a new data directory gets one) and exit\n"
    "      --verify-data DIR  check the data of a stopped node and exit: 0 no damage, 65 damaged\n"
    "      --salvage-data DIR  make the damaged files of a stopped node usable, and exit\n"
    "      --document-config  write the manual of all keys and exit\n"
    "  -V, --version          show the version and exit\n"
    "  -h, --help             show this help and exit\n";

static int options_read(int argc, char **argv, struct options *o)
{
    enum { DUMP = 256, DOCUMENT, EXPLAIN, NODE_ID, VERIFY, SALVAGE, RELOAD };
    static const struct option longs[] = {
        {"config", required_argument, NULL, 'c'},
        {"test-config", no_argument, NULL, 't'},
        {"dump-config", no_argument, NULL, DUMP},
        {"document-config", no_argument, NULL, DOCUMENT},
        {"node-id", no_argument, NULL, NODE_ID},
        {"explain-config", required_argument, NULL, EXPLAIN},
        {"verify-data", required_argument, NULL, VERIFY},
        {"salvage-data", required_argument, NULL, SALVAGE},
        {"reload", required_argument, NULL, RELOAD},
        {"version", no_argument, NULL, 'V'},
        {"help", no_argument, NULL, 'h'},
        {NULL, 0, NULL, 0},
    };
    for (int c; (c = getopt_long(argc, argv, "c:D:tVh", longs, NULL)) != -1;) {
        switch (c) {
        case 'c':
            o->file = optarg;
            break;
        case 'D':
            if (o->argument_count == ARGUMENTS_MAX)
                return EX_USAGE;
            o->argument[o->argument_count++] = optarg;
            break;
        case 't':
            o->is_test = true;
            break;
        case DUMP:
            o->is_dump = true;
            break;
        case DOCUMENT:
            o->is_document = true;
            break;
        case NODE_ID:
            o->is_node_id = true;
            break;
        case EXPLAIN:
            o->explain = optarg;
            break;
        case SALVAGE:
            o->is_salvage = true;
            o->verify = optarg;
            break;
        case VERIFY:
            o->verify = optarg;
            break;
        case RELOAD:
            o->reload = optarg;
            break;
        case 'V':
            printf("bilrostd %s\n", version_text);
            exit(EX_OK);
        case 'h':
            fputs(usage, stdout);
            exit(EX_OK);
        default:
            return EX_USAGE;
        }
    }
    if (optind < argc) {
        fprintf(stderr, "bilrostd: unexpected argument \"%s\"\n", argv[optind]);
        return EX_USAGE;
    }
    return 0;
}

/* Reads all sources of the configuration in the order of precedence. */
static struct node_conf *conf_read(const struct options *o)
{
    struct node_conf *c = node_conf_new();
    const char *file = o->file ? o->file : CONF_FILE;
    if (o->file || access(file, F_OK) == 0) {
        char dir[512];
        const char *slash = strrchr(file, '/');
        snprintf(dir, sizeof dir, "%.*sconf.d", slash ? (int)(slash - file) + 1 : 0, file);
        node_conf_read_file(c, file);
        node_conf_read_dir(c, dir);
    }
    node_conf_read_environment(c, environ);
    for (size_t i = 0; i < o->argument_count; i++)
        node_conf_read_argument(c, o->argument[i]);
    return c;
}

static int exit_code_of(int outcome)
{
    switch ((enum node_outcome)outcome) {
    case NODE_E_CONFIG:
    case NODE_E_DATA:
    case NODE_E_BUSY:
    case NODE_E_ABSENT:
        return EX_CONFIG;
    case NODE_E_ADDRESS:
        return EX_UNAVAILABLE;
    case NODE_E_PERMISSION:
        return EX_NOPERM;
    case NODE_E_SYSTEM:
        return EX_OSERR;
    case NODE_E_DAMAGED:
        return EX_DATAERR;
    }
    return EX_SOFTWARE;
}

/* The unit restarts the node after every exit code but those that need an operator. */
static int start_exit_code_of(int outcome)
{
    int code = exit_code_of(outcome);
    bool must_retry = node_outcome_may_pass(outcome) && node_is_supervised();
    return must_retry && code == EX_CONFIG ? EX_TEMPFAIL : code;
}

static struct node_conf *on_read_conf(void *arg)
{
    const struct process *proc = arg;
    return conf_read(proc->options);
}

/* Reloading. */

/* All event loops have applied a reload.  Reports the result, unless a later reload is pending. */
static void reload_done(void *arg)
{
    struct process *proc = arg;
    bool is_refused = proc->reload.is_refused;
    if (--proc->reload.pending_count > 0)
        return;
    log_line(&proc->sink.log, is_refused ? LOG_LEVEL_ERROR : LOG_LEVEL_NOTICE,
             is_refused ? "node.reload.refused" : "node.reloaded",
             is_refused ? "the configuration has mistakes: nothing was changed"
                        : "the configuration is in effect");
    node_notify(&proc->notifier, "READY=1\nSTATUS=%s",
                is_refused ? "serving; the last reload was refused, see the log" : "reloaded");
    node_notify_reload(&proc->notifier, proc->reload.began,
                       is_refused ? buf_str(&proc->reload.text) : STR(""));
    buf_deinit(&proc->reload.text);
}

/* reload_done follows. */
static void on_reloaded(void *arg, const struct node_reload_result *result)
{
    struct process *proc = arg;
    if (!result->is_refused)
        node_sink_level_set(&proc->sink, result->conf->log_level);

    struct str rest = result->report, line;
    while (str_next(&rest, '\n', &line))
        if (line.n)
            log_line(&proc->sink.log, result->is_refused ? LOG_LEVEL_ERROR : LOG_LEVEL_NOTICE,
                     "node.reload", "%.*s", STR_ARG(line));

    proc->reload.began = result->began_at;
    proc->reload.is_refused = result->is_refused;
    proc->reload.text.n = 0;
    buf_put_str(&proc->reload.text, result->report);
    proc->reload.pending_count++;
    node_reload_await(proc->node, reload_done, proc);
}

/* Handles SIGHUP. */
static void reload(struct process *proc)
{
    struct timespec now; /* systemd expects this clock */
    clock_gettime(CLOCK_MONOTONIC, &now);
    node_notify(&proc->notifier,
                "RELOADING=1\nMONOTONIC_USEC=%llu\nSTATUS=reading the configuration",
                (unsigned long long)now.tv_sec * USEC_SEC + (unsigned long long)now.tv_nsec / 1000);
    node_reload(proc->node);
}

static void on_signal(void *arg, unsigned events)
{
    (void)events;
    struct process *proc = arg;
    struct signalfd_siginfo info;
    while (read(proc->signal_fd, &info, sizeof info) == sizeof info) {
        if (info.ssi_signo == SIGHUP && proc->is_stopping) {
            log_line(&proc->sink.log, LOG_LEVEL_WARN, "node.reload.refused",
                     "the node is stopping");
            node_notify_reload(&proc->notifier, net_clock_now(), STR("the node is stopping\n"));
        } else if (info.ssi_signo == SIGHUP) {
            reload(proc);
        } else {
            proc->is_stopping = true;
            node_notify(&proc->notifier, "STOPPING=1");
            node_stop(proc->node, /*has_failed=*/false);
        }
    }
}

/* Events of the node. */

static void on_ready(void *arg, const char *status)
{
    struct process *proc = arg;
    proc->is_ready = true;
    log_line(&proc->sink.log, LOG_LEVEL_NOTICE, "node.ready", "bilrostd %s %s", version_number,
             status);
    node_notify(&proc->notifier, "READY=1\nSTATUS=%s", status);
}

static void on_status(void *arg, const char *status)
{
    struct process *proc = arg;
    if (proc->exit_code != EX_OK)
        return; /* the status keeps the reason of the failure */

    bool is_starting_or_stopping = !proc->is_ready || proc->is_stopping;
    node_notify(&proc->notifier, "%sSTATUS=%s", is_starting_or_stopping ? EXTEND_TIMEOUT "\n" : "",
                status);
}

static void on_failed(void *arg, enum node_outcome outcome, const char *why)
{
    struct process *proc = arg;
    log_line(&proc->sink.log, LOG_LEVEL_ERROR, "node.failed", "%s", why);
    node_notify(&proc->notifier, "STATUS=%s", why);
    proc->exit_code = exit_code_of((int)outcome);
    node_stop(proc->node, /*has_failed=*/true);
}

static void on_hangs(void *arg, const char *balancer)
{
    struct process *proc = arg;
    log_line(&proc->sink.log, LOG_LEVEL_ERROR, "node.failed",
             "the balancer %s does not return: the process ends without it", balancer);
    (void)net_log_queue_flush(proc->sink.queue);
    _exit(EX_SOFTWARE);
}

/* Notifies the watchdog of systemd, but only while all event loops answer. */
static void on_watchdog(void *arg, usec_t now)
{
    struct process *proc = arg;
    if (node_check_alive(proc->node, proc->watchdog_usec / 2))
        node_notify(&proc->notifier, "WATCHDOG=1");
    net_timer_set(node_loop(proc->node), &proc->watchdog, usec_add(now, proc->watchdog_usec / 4));
}

static int signals_open(void)
{
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, SIGTERM);
    sigaddset(&set, SIGINT);
    sigaddset(&set, SIGHUP);
    sigprocmask(SIG_BLOCK, &set, NULL); /* threads inherit the mask */
    signal(SIGPIPE, SIG_IGN);
    return signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
}

/* Raises the limit of open files to the maximum, because each client needs one. */
static void raise_open_files_limit(const struct log *log)
{
    struct rlimit lim;
    if (getrlimit(RLIMIT_NOFILE, &lim) < 0 || lim.rlim_cur == lim.rlim_max)
        return;
    lim.rlim_cur = lim.rlim_max;
    if (setrlimit(RLIMIT_NOFILE, &lim) < 0)
        log_line(log, LOG_LEVEL_WARN, "node.files", "cannot raise the limit of open files: %s",
                 strerrordesc_np(errno));
}

/* Uses the batch policy (sched(7)): a thread that is woken by a message then waits until the sender
 * has finished its turn, instead of preempting it for each message.  engine/log/writer.c resets the
 * policy for the thread that writes the log.  A policy set by the unit is kept.  Failure only costs
 * speed. */
static void use_batch_scheduling(void)
{
    struct sched_param param = {0};
    if (sched_getscheduler(0) == SCHED_OTHER)
        (void)sched_setscheduler(0, SCHED_BATCH, &param);
}

/* Takes the sockets of systemd socket activation and returns their number.  The caller frees
 * *out_names. */
static size_t passed_sockets_take(struct node_passed_socket passed[PASSED_SOCKETS_MAX],
                                  char ***out_names)
{
    int count = sd_listen_fds_with_names(1, out_names);
    if (count <= 0)
        return 0;
    if (count > PASSED_SOCKETS_MAX)
        count = PASSED_SOCKETS_MAX;
    for (int i = 0; i < count; i++)
        passed[i] = (struct node_passed_socket){(*out_names)[i], SD_LISTEN_FDS_START + i};
    return (size_t)count;
}

/* Runs a node until it stops, and returns the exit code.  Takes ownership of conf. */
static int serve(struct process *proc, struct node_conf *conf)
{
    struct node_passed_socket passed[PASSED_SOCKETS_MAX];
    char **names = NULL, error[NODE_ERROR_MAX] = "";
    uint64_t watchdog = 0;
    raise_open_files_limit(&proc->sink.log);
    node_memory_purge_start();
    struct node_params params = {
        .conf = conf,
        .log = &proc->sink.log,
        .passed_socket = passed,
        .passed_socket_count = passed_sockets_take(passed, &names),
        .log_queue = proc->sink.queue,
        .events = {on_read_conf, on_reloaded, on_ready, on_status, on_failed, on_hangs, proc},
        .version = version_number,
        .memory_limit = node_memory_limit(NODE_CGROUP_PROC, NODE_CGROUP_SYS),
        .processor_count = node_processor_count(NODE_CGROUP_PROC, NODE_CGROUP_SYS),
    };
    sd_notify(0, "STATUS=opening the data\n" EXTEND_TIMEOUT_OPENING);
    int outcome = node_new(&params, error, &proc->node);
    for (char **name = names; name && *name; name++)
        free(*name);
    free(names);
    if (outcome == 0 && node_notifier_open(&proc->notifier, node_loop(proc->node)) != 0) {
        snprintf(error, sizeof error, "cannot start threads");
        outcome = NODE_E_SYSTEM;
        node_free(proc->node);
    }
    if (outcome) {
        outcome = node_outcome_of_errors(outcome, str_of(error));
        log_line(&proc->sink.log, LOG_LEVEL_ERROR, "node.start.failed", "%s", error);
        sd_notifyf(0, "STATUS=%s%s", node_outcome_may_pass(outcome) ? "waiting: " : "", error);
        return start_exit_code_of(outcome);
    }

    node_reload_report(/*began=*/0, STR(""));
    proc->watch =
        net_watch_new(node_loop(proc->node), proc->signal_fd, NET_WATCH_READ, on_signal, proc);
    net_timer_init(&proc->watchdog, on_watchdog, proc);
    if (sd_watchdog_enabled(0, &watchdog) > 0) {
        proc->watchdog_usec = watchdog;
        net_timer_set(node_loop(proc->node), &proc->watchdog, 0);
    }
    node_run(proc->node);
    net_timer_del(node_loop(proc->node), &proc->watchdog);
    net_watch_free(proc->watch);
    close(proc->signal_fd);
    node_notifier_close(&proc->notifier);
    node_free(proc->node);
    log_line(&proc->sink.log, LOG_LEVEL_NOTICE, "node.stopped", "stopped");
    return proc->exit_code;
}

/* Returns whether there are any. */
static bool print_errors(const struct node_conf *conf)
{
    if (conf->error_count > 0)
        fwrite(conf->errors.p, 1, conf->errors.n, stderr);
    if (conf->error_count > 1)
        fprintf(stderr, "bilrostd: %zu mistakes in the configuration\n", conf->error_count);
    return conf->error_count > 0;
}

/* The command without options.  Returns the exit code. */
static int start(const struct options *o)
{
    /* Threads that hang in a file or in the log may still refer to these when the process ends. */
    static struct options options;
    static struct process proc = {.options = &options};
    options = *o;

    signal(SIGHUP, SIG_IGN); /* each attempt reads the configuration anyway */
    struct node_conf *conf = node_await(on_read_conf, &proc);
    if (print_errors(conf)) {
        int outcome = node_outcome_of_errors(NODE_E_CONFIG, buf_str(&conf->errors));
        node_conf_free(conf);
        return start_exit_code_of(outcome);
    }

    proc.signal_fd = signals_open();
    signal(SIGHUP, SIG_DFL);
    use_batch_scheduling(); /* threads inherit it, and the sink starts the first one that stays */
    if (node_sink_open(&proc.sink, conf->log_level, conf->log_output) != 0) {
        fputs("bilrostd: cannot start threads\n", stderr);
        node_conf_free(conf);
        return EX_OSERR;
    }
    int code = serve(&proc, conf);
    node_sink_close(&proc.sink);
    return code;
}

/* --node-id.  Does not check the configuration: it may refer to files that can only be created once
 * the identifier is known. */
static int node_id_show(struct node_conf *conf)
{
    char text[UUID_TEXT], error[NODE_ERROR_MAX] = "";
    int outcome = node_uuid_ensure(conf, text, error);
    if (outcome)
        fprintf(stderr, "bilrostd: %s\n", error);
    else
        puts(text);
    node_conf_free(conf);
    return outcome ? exit_code_of(outcome) : EX_OK;
}

/* Prints each line to standard error, with a prefix, and frees the text. */
static void print_lines(const char *prefix, struct buf *text)
{
    struct str rest = buf_str(text), line;
    while (rest.n && str_next(&rest, '\n', &line))
        if (line.n)
            fprintf(stderr, "bilrostd: %s%.*s\n", prefix, STR_ARG(line));
    buf_deinit(text);
}

static int config_test(struct node_conf *conf)
{
    char error[NODE_ERROR_MAX] = "";
    struct buf warnings = {0};
    int outcome = node_try(conf, /*running=*/NULL, error);
    if (outcome == 0) {
        node_conf_warnings(conf, &warnings);
        outcome = node_try_resources(conf, NULL, &warnings, error);
    }
    if (outcome == 0)
        outcome = node_cluster_try_certificate(conf, error);
    print_lines("warning: ", &warnings);
    if (outcome)
        fprintf(stderr, "bilrostd: %s\n", error);
    else
        puts("the configuration is good");
    return outcome ? exit_code_of(outcome) : EX_OK;
}

/* --reload: makes another process reload, and returns the exit code.  conf is NULL if that process
 * reports the result.  Otherwise (older version, or no runtime directory) conf is checked here, and
 * the signal is sent only if it is valid. */
static int reload_request(const char *pid_text, struct node_conf *conf)
{
    uint64_t pid;
    if (!str_to_u64(str_of(pid_text), &pid) || pid < 2 || pid > INT32_MAX) {
        fprintf(stderr, "bilrostd: --reload needs a process ID, not \"%s\"\n", pid_text);
        return EX_USAGE;
    }
    int code = conf ? config_test(conf) : 0;
    if (code)
        return code;
    int r = !conf ? node_reload_request((pid_t)pid) : kill((pid_t)pid, SIGHUP) < 0 ? -errno : 0;
    if (r < 0)
        fprintf(stderr, "bilrostd: process %s: %s\n", pid_text, strerrordesc_np(-r));
    else if (r > 0)
        fputs("bilrostd: the reload was refused: nothing was changed\n", stderr);
    return r < 0 ? EX_UNAVAILABLE : r > 0 ? EX_CONFIG : EX_OK;
}

static void on_verify_problem(void *arg, struct str sentence)
{
    (void)arg;
    printf("%.*s\n", STR_ARG(sentence));
}

/* Opening a store may create files.  Files of root would be unreadable for the broker, so root
 * continues as the owner of the data.  Returns the path to use, as the owner may not be able to
 * read the parent directories; NULL with errno on failure. */
static const char *become_owner_of(const char *data_dir)
{
    struct stat s;
    if (geteuid() != 0 || stat(data_dir, &s) != 0 || s.st_uid == 0)
        return data_dir;
    if (chdir(data_dir) != 0 || setgroups(0, NULL) != 0 || setegid(s.st_gid) != 0 ||
        seteuid(s.st_uid) != 0)
        return NULL;
    return data_dir[0] == '/' && euidaccess(data_dir, R_OK | X_OK) == 0 ? data_dir : ".";
}

static void print_line(void *arg, enum log_level level, const char *event, struct str text,
                       const struct log_field *field, size_t field_count)
{
    (void)level;
    (void)event;
    (void)field;
    (void)field_count;
    on_verify_problem(arg, text);
}

static int salvage_data(const char *path)
{
    const struct log log = {.level_max = LOG_LEVEL_WARN, .write = print_line};
    char error[NODE_ERROR_MAX];
    bool is_changed = false;
    raise_open_files_limit(&log); /* a rebuild merges all tables at once */
    int outcome = node_rebuild(path, &log, &is_changed, error);
    if (outcome != 0) {
        fprintf(stderr, "bilrostd: %s\n", error);
        return exit_code_of(outcome);
    }
    printf("%s. Start the node. If its status then asks for it, run: bilrostctl store salvage\n",
           is_changed ? "The files are usable again" : "No file needs a rebuild");
    return EX_OK;
}

static int verify_data(const char *data_dir, bool is_salvage)
{
    char error[NODE_ERROR_MAX] = "";
    const char *path = become_owner_of(data_dir);
    if (!path) {
        fprintf(stderr, "bilrostd: cannot check %s as its owner: %s\n", data_dir, strerror(errno));
        return EX_NOPERM;
    }
    if (is_salvage)
        return salvage_data(path);
    int outcome = node_verify(path, on_verify_problem, NULL, error);
    if (error[0])
        fprintf(stderr, "bilrostd: %s\n", error);
    else
        printf(outcome ? "%s is damaged\n" : "%s: no damage\n", data_dir);
    return outcome ? exit_code_of(outcome) : EX_OK;
}

int main(int argc, char **argv)
{
    struct options o = {0};
    struct buf out = {0};
    if (options_read(argc, argv, &o)) {
        fputs(usage, stderr);
        return EX_USAGE;
    }
    if (o.is_document || o.explain) {
        bool is_known = true;
        if (o.is_document)
            node_conf_document(&out);
        else
            is_known = node_conf_explain(str_of(o.explain), &out);
        fwrite(out.p, 1, out.n, is_known ? stdout : stderr);
        buf_deinit(&out);
        return is_known ? EX_OK : EX_USAGE;
    }
    if (o.verify)
        return verify_data(o.verify, o.is_salvage);
    if (!o.is_test && !o.is_dump && !o.is_node_id && !o.reload)
        return start(&o);
    if (o.is_test)
        node_service_exec_config_test(o.file ? o.file : CONF_FILE, argv);

    /* The node reads the files itself, and has an alarm if one of them hangs. */
    if (o.reload && !o.is_node_id && node_reload_is_reported())
        return reload_request(o.reload, NULL);

    struct node_conf *conf = conf_read(&o);
    if (o.is_node_id)
        return node_id_show(conf);
    if (node_conf_check(conf) > 0 && print_errors(conf)) {
        node_conf_free(conf);
        return EX_CONFIG;
    }
    if (o.is_dump)
        node_conf_dump(conf, /*with_comments=*/true, &out);
    if (out.n)
        fwrite(out.p, 1, out.n, stdout);
    buf_deinit(&out);

    int code = EX_OK;
    if (o.reload)
        code = reload_request(o.reload, conf);
    else if (o.is_test)
        code = config_test(conf);
    node_conf_free(conf);
    return code;
}
