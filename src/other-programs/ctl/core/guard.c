/* Stops a command that would do more than its words say.  SPDX-License-Identifier: Apache-2.0 */
#include "ctl/core/guard.h"

#include <unistd.h>

#define KEY_DIGITS 64

static bool is_cluster_recover(const struct ctl_command *c)
{
    return strcmp(c->name, "cluster") == 0 && strcmp(c->sub, "recover") == 0;
}

/* Returns the text of the confirmation that the command needs, or NULL.  Irreversible commands need
 * one, and commands that affect the answering node because no node was given: a variable in a
 * script may be unset. */
static const char *confirmation_of(const struct ctl_command *c, int argc)
{
    if (is_cluster_recover(c)) /* it asks after it has shown its plan */
        return NULL;
    if (strcmp(c->sub, "all") == 0 || strcmp(c->sub, "recover") == 0 ||
        strcmp(c->sub, "purge") == 0 || strcmp(c->name, "restore") == 0 ||
        strcmp(c->sub, "keep") == 0 || strcmp(c->sub, "salvage") == 0 ||
        (strcmp(c->name, "format") == 0 && strcmp(c->sub, "release") == 0))
        return c->more;
    if ((strcmp(c->name, "queue") == 0 || strcmp(c->name, "connector") == 0) &&
        strcmp(c->sub, "remove") == 0)
        return c->more;
    if (strcmp(c->name, "tenant") == 0 &&
        (strcmp(c->sub, "remove") == 0 || (strcmp(c->sub, "reset") == 0 && argc == 1)))
        return c->more;
    if (argc == 0 && c->sub[0] == 0 &&
        (strcmp(c->name, "drain") == 0 || strcmp(c->name, "undrain") == 0))
        return "Without NODE, this affects the node that answers.";
    return NULL;
}

bool ctl_guard_confirm(const struct ctl_options *o, const struct ctl_command *c,
                       const char *warning)
{
    char line[16] = "";
    if (o->is_confirmed)
        return true;
    if (!isatty(STDIN_FILENO)) {
        fprintf(stderr, "bilrostctl: %s%s%s%s needs --yes\n", c->name, c->sub[0] ? " " : "", c->sub,
                warning == c->more ? "" : " without NODE, which is the node that answers,");
        return false;
    }
    fprintf(stderr, "%s.  %s\nType yes to continue: ", c->what, warning);
    if (!fgets(line, sizeof line, stdin))
        return false;
    return strcmp(line, "yes\n") == 0;
}

static bool is_change(const struct ctl_command *c)
{
    return (strcmp(c->method, "GET") != 0 && strcmp(c->method, "NONE") != 0) ||
           strcmp(c->name, "restore") == 0 || strcmp(c->name, "rebalance") == 0 ||
           strcmp(c->sub, "retry") == 0 || strcmp(c->sub, "copy") == 0 ||
           strcmp(c->sub, "hold") == 0 || strstr(c->sub, "generate") || is_cluster_recover(c);
}

/* Rejects empty names of nodes, clients and users for commands that change something.  An empty
 * name is usually an unset variable, and the node would read it as "all" or "this node". */
static bool check_names_not_empty(const struct ctl_command *c, int argc, char *const *arg)
{
    struct str words = str_of(c->args), word;
    for (int i = 0; i < argc && words.n && str_next(&words, ' ', &word); i++) {
        struct str name = word.p[0] == '[' ? str_view(word.p + 1, word.n - 2) : word;
        bool is_name = str_eq(name, STR("NODE")) || str_eq(name, STR("CLIENT")) ||
                       str_eq(name, STR("USER")) || str_eq(name, STR("QUEUE")) ||
                       str_eq(name, STR("POSITION"));
        if (!is_name || arg[i][0] || !is_change(c))
            continue;
        fprintf(stderr, "bilrostctl: %.*s is empty: is a variable not set?\n", STR_ARG(name));
        return false;
    }
    return true;
}

/* Roles, and the bans of users and addresses, belong to no tenant. */
static bool ignores_tenant(const struct ctl_command *c)
{
    static const char *const name[] = {"restore", "rebalance", "role", "drops", "ban", "unban"};
    for (size_t i = 0; i < countof(name); i++)
        if (strcmp(c->name, name[i]) == 0)
            return is_change(c) && strcmp(c->sub, "client") != 0;
    return false;
}

static bool reads_tenant(const struct ctl_command *c)
{
    static const char *const special[] = {"import",     "export", "convert",  "preview",
                                          "retry",      "help",   "generate", "generate-all",
                                          "regenerate", "copy"};
    for (size_t i = 0; i < countof(special); i++)
        if (strcmp(c->name, special[i]) == 0 || strcmp(c->sub, special[i]) == 0)
            return true;
    return strstr(c->params, "@T") || strstr(c->params, "@N");
}

/* This is no error, as scripts pass the option to all their commands. */
static void warn_about_ignored_tenant(const struct ctl_options *o, const struct ctl_command *c)
{
    if (strcmp(o->tenant, "default") != 0 && !reads_tenant(c))
        fprintf(stderr, "bilrostctl: warning: %s%s%s ignores --tenant\n", c->name,
                c->sub[0] ? " " : "", c->sub);
}

/* "queue purge --limit 10" would drop all messages, and "user disable --for 1h" last for ever. */
static bool check_options_apply(const struct ctl_options *o, const struct ctl_command *c)
{
    bool is_import = strcmp(c->name, "import") == 0;
    bool has_dry_run = is_import || is_cluster_recover(c) || strcmp(c->sub, "retry") == 0 ||
                       strcmp(c->sub, "copy") == 0;
    const struct {
        bool is_ignored;
        const char *name, *why;
    } row[] = {
        {o->limit && is_change(c), "--limit", ", which only shortens lists"},
        {o->seconds[0] && is_change(c) && !strstr(c->params, "@S"), "--for", ""},
        {o->time_ms[0] && is_change(c) && !strstr(c->params, "@R"), "--to", ""},
        {o->is_client && !strstr(c->params, "@C"), "--client", ""},
        {o->is_dry_run && !has_dry_run, "--dry-run", ""},
        {o->is_pruning && !is_import, "--prune", ""},
        {o->may_drop_messages && !is_import, "--drop-messages", ""},
        {o->period_sec[0] && strcmp(c->name, "backup") != 0, "--every", ""},
        {strcmp(o->tenant, "default") != 0 && ignores_tenant(c), "--tenant",
         ": it affects all tenants"},
    };
    for (size_t i = 0; i < countof(row); i++)
        if (row[i].is_ignored) {
            fprintf(stderr, "bilrostctl: %s%s%s takes no %s%s\n", c->name, c->sub[0] ? " " : "",
                    c->sub, row[i].name, row[i].why);
            return false;
        }
    return true;
}

/* A parameter is in the logs of proxies. */
static bool check_no_key(const struct ctl_command *c, char *const *arg)
{
    if (strcmp(c->args, "PRINT") != 0 || strlen(arg[0]) < KEY_DIGITS)
        return true;
    fputs("bilrostctl: PRINT is not the key, but its fingerprint: see bilrostctl cluster keyring\n",
          stderr);
    return false;
}

bool ctl_guard_allows(const struct ctl_options *o, const struct ctl_command *c, int argc,
                      char *const *arg)
{
    if (o->tenant[0] == 0) {
        fputs("bilrostctl: --tenant is empty: is a variable not set?\n", stderr);
        return false;
    }
    if (!check_names_not_empty(c, argc, arg) || !check_no_key(c, arg) || !check_options_apply(o, c))
        return false;

    warn_about_ignored_tenant(o, c);
    const char *warning = confirmation_of(c, argc);
    return !warning || ctl_guard_confirm(o, c, warning);
}
