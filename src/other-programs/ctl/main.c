/* bilrostctl: the command line tool for the admin API.  SPDX-License-Identifier: Apache-2.0 */
#include <getopt.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/quantity.h"
#include "base/version.h"
#include "ctl/convert/convert.h"
#include "ctl/convert/copy.h"
#include "ctl/convert/generate.h"
#include "ctl/import/import.h"
#include "ctl/commands/preview.h"
#include "ctl/core/call.h"
#include "ctl/backup/backup.h"
#include "ctl/show/connector.h"
#include "ctl/core/daemon.h"
#include "ctl/commands/damage.h"
#include "ctl/core/definition.h"
#include "ctl/commands/enrol.h"
#include "ctl/commands/expire.h"
#include "ctl/import/export.h"
#include "ctl/backup/founding.h"
#include "ctl/core/guard.h"
#include "ctl/commands/format.h"
#include "ctl/commands/may_stop.h"
#include "ctl/convert/mosquitto.h"
#include "ctl/core/passwd.h"
#include "ctl/commands/rebalance.h"
#include "ctl/commands/recover.h"
#include "ctl/commands/request.h"
#include "ctl/commands/retry.h"
#include "ctl/show/trace.h"

#define DURATION_SEC_MAX ((uint64_t)3650 * 86400) /* ten years */
#define SOCKET "unix:/run/bilrost/api.sock"

struct options {
    struct ctl_options request;
    bool is_help;
    int word_count;        /* of the command and its arguments, which are moved to argv[1]... */
    bool is_name_verbatim; /* "--" follows the first word */
};

/* Returns code, so that callers can print and exit in one statement. */
static int print_and_free(struct buf *text, FILE *to, int code)
{
    fwrite(text->p, 1, text->n, to);
    buf_deinit(text);
    return code;
}

static int print_usage(FILE *to, int code)
{
    struct buf b = {0};
    ctl_command_usage(&b);
    return print_and_free(&b, to, code);
}

static int print_help(const char *name)
{
    struct buf b = {0};
    if (ctl_command_help(name, &b))
        return print_and_free(&b, stdout, CTL_EXIT_OK);
    fprintf(stderr, "bilrostctl: no command \"%s\": bilrostctl --help lists them\n", name);
    return CTL_EXIT_USAGE;
}

static int print_completion(const char *shell)
{
    struct buf b = {0};
    if (ctl_command_complete(shell, &b))
        return print_and_free(&b, stdout, CTL_EXIT_OK);
    fputs("bilrostctl: completion supports bash, zsh and fish\n", stderr);
    return CTL_EXIT_USAGE;
}

static int print_manual(void)
{
    struct buf b = {0};
    ctl_command_manual(&b);
    return print_and_free(&b, stdout, CTL_EXIT_OK);
}

/* argv ends with NULL, which stands for an optional argument that is missing. */
static int run_user_command(const struct ctl_options *o, const char *sub, int argc, char **argv)
{
    if (strcmp(sub, "convert") == 0)
        return ctl_convert(o, argv[0], argc - 1, argv + 1);
    if (strcmp(sub, "generate-all") == 0)
        return ctl_generate_all(o, argv[0], argv[1], argv[2]);
    return ctl_generate(o, argv[0], argv[1], /*exists=*/strcmp(sub, "regenerate") == 0);
}

/* Runs the commands that send no request, or several.  Returns an exit code. */
static int run_special_command(const struct options *o, const struct ctl_command *c, int argc,
                               char **argv)
{
    if (strcmp(c->name, "passwd") == 0)
        return ctl_passwd(argv[0], argv[1], o->request.passwd);
    if (strcmp(c->name, "may-stop") == 0)
        return ctl_may_stop(&o->request, argc > 0 ? argv[0] : NULL, /*is_any=*/c->sub[0] != 0);
    if (strcmp(c->name, "format") == 0)
        return ctl_format_hold(&o->request);
    if (strcmp(c->name, "cluster") == 0)
        return ctl_recover(&o->request, c);
    if (strcmp(c->name, "backup") == 0)
        return ctl_backup(&o->request, argv[0], argc > 1 ? argv[1] : NULL);
    if (strcmp(c->sub, "preview") == 0)
        return ctl_preview(&o->request, argc, argv);
    if (strcmp(c->name, "connector") == 0)
        return strcmp(c->sub, "test") == 0 ? ctl_connector_test(&o->request, argv[0])
                                           : ctl_mosquitto_convert(&o->request, argv[0]);
    if (strcmp(c->name, "queue") == 0)
        return ctl_retry(&o->request, argc, argv);
    if (strcmp(c->name, "retain") == 0)
        return ctl_copy_retained(&o->request, argc, argv);
    if (strcmp(c->name, "export") == 0)
        return ctl_export(&o->request, argc > 0 ? argv[0] : NULL);
    if (strcmp(c->name, "import") == 0)
        return ctl_import(&o->request, argv[0]);
    if (strcmp(c->name, "user") == 0)
        return run_user_command(&o->request, c->sub, argc, argv);
    if (strcmp(c->name, "restore") == 0)
        return ctl_restore(&o->request, argv[0]);
    if (strcmp(c->name, "founding") == 0)
        return ctl_founding_keep(&o->request, argv[0], argv[1]);
    if (strcmp(c->name, "rebalance") == 0)
        return ctl_rebalance(&o->request, argc ? argv[0] : NULL, /*includes_kept=*/c->sub[0] != 0);
    if (strcmp(c->name, "store") == 0 && argc == 0)
        return strcmp(c->sub, "scrub") == 0 ? ctl_scrub(&o->request) : ctl_salvage(&o->request);
    if (strcmp(c->name, "config") == 0 || strcmp(c->name, "store") == 0)
        return ctl_daemon_exec(c->sub, argc, argv);
    if (strcmp(c->name, "help") == 0)
        return argc ? print_help(argv[0]) : print_usage(stdout, CTL_EXIT_OK);
    if (strcmp(c->name, "completion") == 0)
        return print_completion(argv[0]);
    if (strcmp(c->name, "manual") == 0)
        return print_manual();
    if (argc > 4) /* only `enrol` is left */
        return ctl_enrol(argv[0], argv[1], argv[2], argv[3], argv + 4);
    fputs("bilrostctl: enrol ADDRESS CERT KEY TOKENS PROGRAM...\n", stderr);
    return CTL_EXIT_USAGE;
}

/* In "kill -- all", the second word is the name of a client and not a subcommand. */
static const struct ctl_command *command_find(const struct options *o, int argc, char **argv,
                                              int *out_used)
{
    int min = 0, max = 0;
    const struct ctl_command *c = o->is_name_verbatim ? ctl_command_find(1, argv, out_used) : NULL;
    if (c)
        ctl_command_arity(c, &min, &max);
    return c && argc - 1 <= max ? c : ctl_command_find(argc, argv, out_used);
}

/* Finds the command in argv, checks its arguments and runs it.  Returns an exit code. */
static int command_run(const struct options *o, int argc, char **argv)
{
    int used = 0, min, max;
    const struct ctl_command *c = command_find(o, argc, argv, &used);
    if (!c) {
        struct buf b = {0};
        if (!ctl_command_help(argv[0], &b)) {
            fprintf(stderr, "bilrostctl: no command \"%s\": bilrostctl --help lists them\n",
                    argv[0]);
            return CTL_EXIT_USAGE;
        }
        return print_and_free(&b, stderr, CTL_EXIT_USAGE); /* the subcommand is missing */
    }
    if (o->is_help)
        return print_help(c->name);
    ctl_command_arity(c, &min, &max);
    argc -= used;
    if (argc < min || argc > max) {
        fprintf(stderr, "bilrostctl: %s%s%s takes %s%s; see bilrostctl help %s\n", c->name,
                c->sub[0] ? " " : "", c->sub, c->args[0] ? c->args : "no arguments", "", c->name);
        return CTL_EXIT_USAGE;
    }
    if (!ctl_guard_allows(&o->request, c, argc, argv + used))
        return CTL_EXIT_USAGE;
    if (strcmp(c->method, "DELETE") == 0 && strcmp(c->sub, "expire") == 0)
        return ctl_expire(&o->request, c->path, argv[used]);
    if (strcmp(c->method, "NONE") == 0)
        return run_special_command(o, c, argc, argv + used);
    if (c->show == CTL_SHOW_TRACE &&
        strtoul(o->request.seconds, NULL, 10) > CTL_TRACE_SECONDS_MAX) {
        fputs("bilrostctl: a trace runs for at most 1h\n", stderr);
        return CTL_EXIT_USAGE;
    }
    if (strcmp(c->sub, "rewind") == 0 && !o->request.time_ms[0]) {
        fputs("bilrostctl: queue rewind needs --to TIME, such as --to 2h\n", stderr);
        return CTL_EXIT_USAGE;
    }
    return ctl_request_run(&o->request, c, argc, argv + used);
}

static bool parse_limit(const char *text, uint64_t *out)
{
    if (str_to_u64(str_of(text), out) && *out > 0)
        return true;
    fputs("bilrostctl: --limit must be a positive number\n", stderr);
    return false;
}

/* Converts "90", "90s", "5m", "1h" or "7d" to a number of seconds, as text. */
static bool parse_duration(const char *option, const char *text, char out[24])
{
    uint64_t number;
    if (!quantity_duration_parse(str_of(text), USEC_SEC, &number) || number == 0 ||
        number > DURATION_SEC_MAX) {
        fprintf(stderr, "bilrostctl: %s must be a time as 90s, 5m, 1h or 7d\n", option);
        return false;
    }
    snprintf(out, 24, "%llu", (unsigned long long)number);
    return true;
}

enum { CA = 256, JSON, LIMIT, YES, FOR, TO, WHY, EVERY, CLIENT, DRY_RUN, PRUNE, DROP_MESSAGES };
static const struct option long_options[] = {
    {"host", required_argument, NULL, 'H'},
    {"token", required_argument, NULL, 't'},
    {"tenant", required_argument, NULL, 'T'},
    {"qos", required_argument, NULL, 'q'},
    {"ca", required_argument, NULL, CA},
    {"limit", required_argument, NULL, LIMIT},
    {"for", required_argument, NULL, FOR},
    {"to", required_argument, NULL, TO},
    {"why", required_argument, NULL, WHY},
    {"json", no_argument, NULL, JSON},
    {"yes", no_argument, NULL, YES},
    {"version", no_argument, NULL, 'V'},
    {"help", no_argument, NULL, 'h'},
    {"every", required_argument, NULL, EVERY},
    {"client", no_argument, NULL, CLIENT},
    {"dry-run", no_argument, NULL, DRY_RUN},
    {"prune", no_argument, NULL, PRUNE},
    {"drop-messages", no_argument, NULL, DROP_MESSAGES},
    {NULL, 0, NULL, 0},
};

/* Returns 0 or an exit code.  Options may follow the command; "--" ends them. */
static int options_read(int argc, char **argv, struct options *o)
{
    for (int c; (c = getopt_long(argc, argv, "-H:t:T:q:sxVh", long_options, NULL)) != -1;) {
        if (c == 1)
            argv[++o->word_count] = optarg;
        else if (c == 'H')
            o->request.target = optarg;
        else if (c == 't')
            o->request.token = optarg;
        else if (c == 'T') {
            o->request.tenant = optarg;
            o->request.has_tenant = true;
        } else if (c == 'q')
            o->request.qos = optarg;
        else if (c == 'x')
            o->request.passwd = CTL_PASSWD_DELETE;
        else if (c == 's')
            o->request.passwd = CTL_PASSWD_SCRAM;
        else if (c == CA)
            o->request.ca = optarg;
        else if (c == WHY)
            o->request.why = optarg;
        else if (c == JSON)
            o->request.is_json = true;
        else if (c == CLIENT)
            o->request.is_client = true;
        else if (c == DRY_RUN)
            o->request.is_dry_run = true;
        else if (c == PRUNE)
            o->request.is_pruning = true;
        else if (c == DROP_MESSAGES)
            o->request.may_drop_messages = true;
        else if (c == YES)
            o->request.is_confirmed = true;
        else if (c == 'h')
            o->is_help = true;
        else if (c == 'V') {
            printf("bilrostctl %s\n", version_text);
            exit(CTL_EXIT_OK);
        } else if (!(c == FOR && parse_duration("--for", optarg, o->request.seconds)) &&
                   !(c == EVERY && parse_duration("--every", optarg, o->request.period_sec)) &&
                   !(c == TO && ctl_time_parse(optarg, o->request.time_ms)) &&
                   !(c == LIMIT && parse_limit(optarg, &o->request.limit)))
            return CTL_EXIT_USAGE;
    }
    o->is_name_verbatim = o->word_count == 1;
    while (optind < argc)
        argv[++o->word_count] = argv[optind++];
    argv[o->word_count + 1] = NULL;
    return 0;
}

int main(int argc, char **argv)
{
    struct options o = {.request = {.target = SOCKET,
                                    .token = getenv("BILROST_TOKEN"),
                                    .tenant = "default",
                                    .qos = "0",
                                    .why = ""}};
    if (options_read(argc, argv, &o))
        return CTL_EXIT_USAGE;
    if (o.word_count == 0)
        return o.is_help ? print_usage(stdout, CTL_EXIT_OK) : print_usage(stderr, CTL_EXIT_USAGE);
    int code = command_run(&o, o.word_count, argv + 1);
    if (code != 0 || (fflush(stdout) == 0 && !ferror(stdout)))
        return code;
    fputs("bilrostctl: standard output cannot be written\n", stderr);
    return CTL_EXIT_REFUSED;
}
