/* The table of commands.  SPDX-License-Identifier: Apache-2.0
 *
 * Help, manual page and completion are generated from the table, so they are always complete. */
#include "ctl/core/command.h"

#define SOCKET "unix:/run/bilrost/api.sock"

static const struct ctl_command table[] = {
#define X(name, sub, args, method, path, show, params, what, more)                                 \
    {name, sub, args, #method, path, CTL_SHOW_##show, params, what, more},
#include "ctl/core/command.def"
#undef X
};

/* The groups of the help and the manual page. Each name of the table is in one. */
static const struct {
    const char *title, *names;
} subjects[] = {
    {"Health", "status alarms top ready may-stop metrics drops"},
    {"Clients", "session sub kill explain trace rebalance"},
    {"Messages and queues", "pub retain queue"},
    {"Connectors", "connector"},
    {"Users and tenants", "user acl role tenant ban unban passwd"},
    {"Backups", "backup restore export import"},
    {"Nodes", "cluster drain undrain format founding config enrol"},
    {"Stores and services", "store range balancer service"},
    {"Help", "help completion manual"},
};

static const struct {
    const char *name, *arg, *what;
} option[] = {
    {"-H, --host", "TARGET", "unix:PATH, http://HOST:PORT or https://HOST:PORT (" SOCKET ")"},
    {"-t, --token", "TOKEN",
     "token for http and https; BILROST_TOKEN in the environment is safer: other users cannot see "
     "it"},
    {"-T, --tenant", "NAME", "tenant of the clients and topics (default)"},
    {"-q, --qos", "QOS", "QoS for pub, retain set and sub add (0)"},
    {"--ca", "FILE", "CA certificates for https"},
    {"--limit", "N", "maximum number of rows in a list"},
    {"--for", "TIME", "how long a trace (5m) or a ban (for ever) lasts: 90s, 5m, 1h or 7d"},
    {"--to", "TIME",
     "where a rewind begins: 2h (ago), 2026-05-01, or 2026-05-01T14:30:00 with Z, +02:00 or local "
     "time"},
    {"--why", "TEXT", "the reason of a ban"},
    {"--every", "TIME", "backup: the next one follows after this time, or an alarm does"},
    {"--client", "", "queue show and purge: the name is that of a client"},
    {"--dry-run", "", "import, queue retry and cluster recover: only tell, and change nothing"},
    {"--prune", "", "import: remove the definitions that the file lacks, of the kinds that it has"},
    {"--drop-messages", "", "import: also if that drops stored messages"},
    {"--json", "", "print the JSON answer unchanged; long lists have one line per page"},
    {"--yes", "", "do not ask for confirmation"},
    {"-V, --version", "", "show the version"},
    {"-h, --help", "", "show this help"},
};

static const struct {
    int code;
    const char *what;
} exit_codes[] = {
    {0, "done"},
    {1, "the node rejected the request, the result lacks a node, status shows a critical alarm, or "
        "a node may not stop"},
    {64, "wrong usage"},
    {65, "a backup, a file to import or the data directory is damaged or invalid"},
    {69, "no answer"},
    {71, "a password could not be hashed"},
    {73, "a password file cannot be read or written"},
    {76, "the answer is cut off or invalid, or not from an admin API of this version"},
    {77, "not allowed"},
};

const struct ctl_command *ctl_command_find(int argc, char *const *argv, int *out_used)
{
    const struct ctl_command *found = NULL;
    for (size_t i = 0; i < countof(table) && argc > 0; i++) {
        if (strcmp(table[i].name, argv[0]) != 0)
            continue;
        if (argc > 1 && table[i].sub[0] && strcmp(table[i].sub, argv[1]) == 0) {
            *out_used = 2;
            return &table[i];
        }
        if (!table[i].sub[0]) {
            found = &table[i];
            *out_used = 1;
        }
    }
    if (found && argc > 1 && !found->args[0] && strcmp(argv[1], "list") == 0)
        *out_used = 2; /* "user list" is "user" */
    return found;
}

/* Counts the words of c->args: [WORD] is optional, and "..." at its end allows any number. */
void ctl_command_arity(const struct ctl_command *c, int *out_min, int *out_max)
{
    struct str rest = str_of(c->args), word;
    *out_min = *out_max = 0;
    while (rest.n && str_next(&rest, ' ', &word)) {
        ++*out_max;
        *out_min += word.p[0] != '[' && word.p[0] != '.';
        if (word.p[word.n - 1] == '.')
            *out_max = 1000;
    }
}

/* Writes "name sub ARGS". */
static size_t format_synopsis(const struct ctl_command *c, char out[80])
{
    struct buf b = {0};
    buf_printf(&b, "%s%s%s%s%s", c->name, c->sub[0] ? " " : "", c->sub, c->args[0] ? " " : "",
               c->args);
    size_t n = str_copy(out, 80, buf_str(&b));
    buf_deinit(&b);
    return n;
}

static void put_subject(size_t subject, void (*put)(const struct ctl_command *c, struct buf *out),
                        struct buf *out)
{
    for (struct str rest = str_of(subjects[subject].names), name; str_next(&rest, ' ', &name);)
        for (size_t i = 0; i < countof(table); i++)
            if (str_eq(name, str_of(table[i].name)))
                put(&table[i], out);
}

static void usage_command(const struct ctl_command *c, struct buf *out)
{
    char text[80];
    if (format_synopsis(c, text) > 32)
        buf_printf(out, "  %s\n  %-32s  %s\n", text, "", c->what);
    else
        buf_printf(out, "  %-32s  %s\n", text, c->what);
}

void ctl_command_usage(struct buf *out)
{
    buf_put_str(out, STR("Usage: bilrostctl [OPTIONS] COMMAND\n"));
    for (size_t i = 0; i < countof(subjects); i++) {
        buf_printf(out, "\n%s:\n", subjects[i].title);
        put_subject(i, usage_command, out);
    }
    buf_put_str(out, STR("\nOptions:\n"));
    for (size_t i = 0; i < countof(option); i++)
        buf_printf(out, "  %-14s %-8s %s\n", option[i].name, option[i].arg, option[i].what);
    buf_put_str(out, STR("\nExit codes:\n"));
    for (size_t i = 0; i < countof(exit_codes); i++)
        buf_printf(out, "  %2d  %s\n", exit_codes[i].code, exit_codes[i].what);
    buf_put_str(out, STR("\nbilrostctl help COMMAND describes a command.\n"));
}

bool ctl_command_help(const char *name, struct buf *out)
{
    char text[80];
    bool is_known = false;
    for (size_t i = 0; i < countof(table); i++) {
        const struct ctl_command *c = &table[i];
        if (strcmp(c->name, name) != 0)
            continue;
        format_synopsis(c, text);
        buf_printf(out, "%sbilrostctl %s\n    %s\n", is_known ? "\n" : "", text, c->what);
        if (c->more[0])
            buf_printf(out, "    %s\n", c->more);
        is_known = true;
    }
    return is_known;
}

/* ---- the manual page ---- */

/* Escapes text for roff: backslashes, hyphens, and characters that begin a request. */
static void roff_put(struct buf *out, const char *text)
{
    if (text[0] == '.' || text[0] == '\'')
        buf_put_str(out, STR("\\&"));
    for (; *text; text++) {
        if (*text == '\\')
            buf_put_str(out, STR("\\e"));
        else if (*text == '-')
            buf_put_str(out, STR("\\-"));
        else
            buf_put_u8(out, (uint8_t)*text);
    }
}

static void roff_command(const struct ctl_command *c, struct buf *out)
{
    buf_put_str(out, STR(".TP\n\\fB"));
    roff_put(out, c->name);
    if (c->sub[0])
        buf_put_u8(out, ' ');
    roff_put(out, c->sub);
    buf_put_str(out, STR("\\fR"));
    if (c->args[0]) {
        buf_put_str(out, STR(" \\fI"));
        roff_put(out, c->args);
        buf_put_str(out, STR("\\fR"));
    }
    buf_put_u8(out, '\n');
    roff_put(out, c->what);
    buf_put_str(out, STR(".\n"));
    if (c->more[0]) {
        roff_put(out, c->more);
        buf_put_u8(out, '\n');
    }
}

void ctl_command_manual(struct buf *out)
{
    buf_put_str(out, STR(".\\\" SPDX-License-Identifier: Apache-2.0\n"
                         ".TH BILROSTCTL 1 \"\" \"Bilrost\" \"User Commands\"\n"
                         ".SH NAME\nbilrostctl \\- inspect and control a Bilrost cluster\n"
                         ".SH SYNOPSIS\n.B bilrostctl\n[\\fIOPTIONS\\fR] \\fICOMMAND\\fR\n"
                         ".SH DESCRIPTION\nSends requests to the admin API of a node; any node can "
                         "answer for the whole "
                         "cluster.\nOn a node, root and the members of the group bilrost need no "
                         "further options;\n"
                         "from other hosts, use \\fB\\-\\-host\\fR and a token.\n"
                         ".PP\nWrite \\fB\\-\\-\\fR before a name that begins with a hyphen or "
                         "equals a subcommand:\n"
                         "\\fBbilrostctl kill \\-\\- all\\fR disconnects the client \\fIall\\fR.\n"
                         ".SH COMMANDS\n"));
    for (size_t i = 0; i < countof(subjects); i++) {
        buf_printf(out, ".SS %s\n", subjects[i].title);
        put_subject(i, roff_command, out);
    }
    buf_put_str(out, STR(".SH OPTIONS\n"));
    for (size_t i = 0; i < countof(option); i++) {
        buf_put_str(out, STR(".TP\n\\fB"));
        roff_put(out, option[i].name);
        buf_put_str(out, STR("\\fR"));
        if (option[i].arg[0])
            buf_printf(out, " \\fI%s\\fR", option[i].arg);
        buf_put_u8(out, '\n');
        roff_put(out, option[i].what);
        buf_put_str(out, STR(".\n"));
    }
    buf_put_str(out, STR(".SH EXIT STATUS\n"));
    for (size_t i = 0; i < countof(exit_codes); i++) {
        buf_printf(out, ".TP\n\\fB%d\\fR\n", exit_codes[i].code);
        roff_put(out, exit_codes[i].what);
        buf_put_str(out, STR(".\n"));
    }
    buf_put_str(
        out,
        STR(".SH ENVIRONMENT\n.TP\n\\fBBILROST_TOKEN\\fR\nThe token, as "
            "\\fB\\-\\-token\\fR.\n"
            ".SH FILES\n.TP\n\\fI/run/bilrost/api.sock\\fR\nThe socket of the admin API,"
            " for root and its group.\n"
            ".SH SEE ALSO\n\\fBbilrostd\\fR(8), \\fBbilrostd.conf\\fR(5), \\fBbilrost\\fR(7)\n"));
}

/* ---- completion ---- */

/* The table has one row for each subcommand.  True for the first row of a command. */
static bool is_first_with_name(size_t i)
{
    for (size_t k = 0; k < i; k++)
        if (strcmp(table[k].name, table[i].name) == 0)
            return false;
    return true;
}

static void put_names(struct buf *out)
{
    for (size_t i = 0; i < countof(table); i++)
        if (is_first_with_name(i))
            buf_printf(out, " %s", table[i].name);
}

/* Returns false if the command has none. */
static bool put_subcommands(const char *name, struct buf *out)
{
    bool has_any = false;
    for (size_t i = 0; i < countof(table); i++)
        if (strcmp(table[i].name, name) == 0 && table[i].sub[0]) {
            buf_printf(out, " %s", table[i].sub);
            has_any = true;
        }
    return has_any;
}

static const char long_options[] =
    "--host --token --tenant --qos --ca --limit --for --to --why "
    "--every --client --dry-run --prune --drop-messages --json --yes --version --help";

static void complete_bash(struct buf *out)
{
    buf_put_str(out, STR("# bash completion for bilrostctl\n"
                         "_bilrostctl() {\n"
                         "    local cur=${COMP_WORDS[COMP_CWORD]} word cmd= i\n"
                         "    for ((i = 1; i < COMP_CWORD; i++)); do\n"
                         "        word=${COMP_WORDS[i]}\n"
                         "        case $word in\n"
                         "        -H | -t | -T | -q | --host | --token | --tenant | --qos | --ca | "
                         "--limit | --for | --to | --why | --every) ((i++)) ;;\n"
                         "        -*) ;;\n"
                         "        *) cmd=$word; break ;;\n"
                         "        esac\n"
                         "    done\n"
                         "    case $cur in -*) COMPREPLY=($(compgen -W '"));
    buf_put_str(out, str_of(long_options));
    buf_put_str(out, STR("' -- \"$cur\")); return ;; esac\n    case $cmd in\n"));
    buf_put_str(out, STR("    '') COMPREPLY=($(compgen -W '"));
    put_names(out);
    buf_put_str(out, STR("' -- \"$cur\")) ;;\n    help) COMPREPLY=($(compgen -W '"));
    put_names(out);
    buf_put_str(out, STR("' -- \"$cur\")) ;;\n"));
    for (size_t i = 0; i < countof(table); i++) {
        struct buf subs = {0};
        if (is_first_with_name(i) && put_subcommands(table[i].name, &subs))
            buf_printf(out, "    %s) COMPREPLY=($(compgen -W '%.*s' -- \"$cur\")) ;;\n",
                       table[i].name, STR_ARG(buf_str(&subs)));
        buf_deinit(&subs);
    }
    buf_put_str(out, STR("    *) COMPREPLY=($(compgen -f -- \"$cur\")) ;;\n    esac\n}\n"
                         "complete -F _bilrostctl bilrostctl\n"));
}

/* Writes a quoted word for zsh, with its description after a colon. */
static void zsh_word(struct buf *out, const char *word, const char *what)
{
    buf_printf(out, " '%s:", word);
    for (; *what; what++)
        if (*what == '\'')
            buf_put_str(out, STR("'\\''"));
        else
            buf_put_u8(out, (uint8_t)*what);
    buf_put_u8(out, '\'');
}

static void complete_zsh(struct buf *out)
{
    buf_put_str(out, STR("#compdef bilrostctl\n_bilrostctl() {\n"
                         "    local -a names subs\n    names=("));
    for (size_t i = 0; i < countof(table); i++)
        if (is_first_with_name(i))
            zsh_word(out, table[i].name, table[i].what);
    buf_put_str(
        out,
        STR(")\n    _arguments -C '(-H --host)'{-H,--host}'[address of the admin API]:target:' "
            "'(-t --token)'{-t,--token}'[token]:token:' "
            "'(-T --tenant)'{-T,--tenant}'[tenant]:tenant:' "
            "'(-q --qos)'{-q,--qos}'[quality of service]:qos:(0 1 2)' "
            "'--ca[CA certificates]:file:_files' '--limit[maximum number of rows]:number:' "
            "'--for[how long a trace or a ban lasts]:time:' "
            "'--why[the reason of a ban]:text:' '--to[the time of a rewind]:time:' "
            "'--every[the period of timed backups]:time:' '--client[the queue of a client]' "
            "'--dry-run[change nothing]' '--prune[remove other definitions]' '--drop-messages[also "
            "with messages]' "
            "'--json[print JSON]' '--yes[no confirmation]' '1:command:->name' "
            "'*::argument:->rest'\n"
            "    case $state in\n    name) _describe command names ;;\n    rest)\n"
            "        case $words[1] in\n        help) _describe command names ;;\n"));
    for (size_t i = 0; i < countof(table); i++) {
        if (!is_first_with_name(i))
            continue;
        struct buf subs = {0};
        bool has_any = put_subcommands(table[i].name, &subs);
        buf_deinit(&subs);
        if (!has_any)
            continue;
        buf_printf(out, "        %s) subs=(", table[i].name);
        for (size_t k = i; k < countof(table); k++)
            if (strcmp(table[k].name, table[i].name) == 0 && table[k].sub[0])
                zsh_word(out, table[k].sub, table[k].what);
        buf_put_str(out, STR("); _describe command subs ;;\n"));
    }
    buf_put_str(out,
                STR("        *) _files ;;\n        esac ;;\n    esac\n}\n_bilrostctl \"$@\"\n"));
}

/* Writes a quoted string for fish. */
static void fish_quote(struct buf *out, const char *text)
{
    buf_put_u8(out, '\'');
    for (; *text; text++) {
        if (*text == '\'' || *text == '\\')
            buf_put_u8(out, '\\');
        buf_put_u8(out, (uint8_t)*text);
    }
    buf_put_u8(out, '\'');
}

/* Writes "-H, --host" as " -s H -l host", or as two words for a case statement of fish. */
static void fish_option(struct buf *out, const char *flags, bool as_words)
{
    struct str rest = str_of(flags), word;
    while (rest.n && str_next(&rest, ' ', &word)) {
        bool is_long = word.p[1] == '-';
        if (word.p[word.n - 1] == ',')
            word.n--;
        if (as_words)
            buf_printf(out, " %.*s", STR_ARG(word));
        else
            buf_printf(out, is_long ? " -l %.*s" : " -s %.*s", (int)word.n - (is_long ? 2 : 1),
                       word.p + (is_long ? 2 : 1));
    }
}

/* Offers a word after `after`, with its description. */
static void fish_word(struct buf *out, const char *after, const char *word, const char *what)
{
    buf_printf(out, "complete -c bilrostctl -n '__bilrostctl_after %s' -f -a %s -d ", after, word);
    fish_quote(out, what);
    buf_put_u8(out, '\n');
}

static void complete_fish(struct buf *out)
{
    buf_put_str(out, STR("# fish completion for bilrostctl\n"
                         "function __bilrostctl_after\n"
                         "    set -l seen\n"
                         "    set -l skip 0\n"
                         "    for word in (commandline -opc)[2..-1]\n"
                         "        if test $skip = 1\n"
                         "            set skip 0\n"
                         "            continue\n"
                         "        end\n"
                         "        switch $word\n"
                         "            case"));
    for (size_t i = 0; i < countof(option); i++)
        if (option[i].arg[0])
            fish_option(out, option[i].name, true);
    buf_put_str(out, STR("\n                set skip 1\n"
                         "            case '-*'\n"
                         "            case '*'\n"
                         "                set -a seen $word\n"
                         "        end\n"
                         "    end\n"
                         "    test \"$seen\" = \"$argv\"\n"
                         "end\n"));
    for (size_t i = 0; i < countof(option); i++) {
        buf_put_str(out, STR("complete -c bilrostctl"));
        fish_option(out, option[i].name, false);
        buf_put_str(out, option[i].arg[0] ? STR(" -r -d ") : STR(" -d "));
        fish_quote(out, option[i].what);
        buf_put_u8(out, '\n');
    }
    for (size_t i = 0; i < countof(table); i++) {
        if (is_first_with_name(i)) {
            fish_word(out, "", table[i].name, table[i].what);
            fish_word(out, "help", table[i].name, table[i].what);
        }
        if (table[i].sub[0])
            fish_word(out, table[i].name, table[i].sub, table[i].what);
    }
}

bool ctl_command_complete(const char *shell, struct buf *out)
{
    if (strcmp(shell, "bash") == 0)
        complete_bash(out);
    else if (strcmp(shell, "zsh") == 0)
        complete_zsh(out);
    else if (strcmp(shell, "fish") == 0)
        complete_fish(out);
    else
        return false;
    return true;
}
