/* Runs the steps of an import.  SPDX-License-Identifier: Apache-2.0
 *
 * 1. This program and then the node check all lines before the first one takes effect.
 * 2. An item is added after those that it needs, and removed before them. So an interrupted import can be repeated.
 * 3. The requests about one client, or the queues of one tenant, do not run at the same time. */
#include <errno.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/hash.h"
#include "ctl/import_priv.h"

/* Processes that send at the same time. Most of the time, each waits for the disks of the nodes. */
#define SENDERS_MAX 32
#define ITEMS_PER_SENDER 8
#define REMOVALS (2u * CTL_KIND_COUNT) /* the first phase with them */
#define PHASE_COUNT (REMOVALS + CTL_KIND_COUNT)
#define PHASE_CHECK PHASE_COUNT

static bool is_in_phase(const struct import *import, size_t i, unsigned phase)
{
    const struct import_item *item = import->item[i];
    enum import_action action = import->shared->state[i].action;
    unsigned own = action == IMPORT_REMOVE ? PHASE_COUNT - 1 - item->kind
                                           : 2u * item->kind + item->has_dead_letters;
    return action != IMPORT_KEEP && (phase == PHASE_CHECK || phase == own);
}

/* Its errors are captured, and only the first sender that fails prints them, as the others often fail
 * for the same reason. */
static int sender_run(const struct import *import, unsigned phase, size_t index, size_t count)
{
    int terminal = dup(STDERR_FILENO), captured = memfd_create("errors", MFD_CLOEXEC), code = 0;
    char why[4096];
    prctl(PR_SET_PDEATHSIG,
          SIGKILL); /* or it would work against the repetition of a killed import */
    if (captured >= 0)
        dup2(captured, STDERR_FILENO);
    for (size_t i = 0; code == 0 && i < import->count && !import->shared->has_failed; i++)
        if (hash_str(str_of(import->item[i]->key.p + 1), 0) % count == index &&
            is_in_phase(import, i, phase))
            code = (phase == PHASE_CHECK ? ctl_import_ask : ctl_import_apply)(import, i);
    if (code && !atomic_exchange(&import->shared->has_failed, true)) {
        ssize_t n = pread(captured, why, sizeof why, 0);
        if (n > 0)
            dprintf(terminal, "%.*s", (int)n, why);
    }
    return code;
}

static int phase_run(const struct import *import, unsigned phase)
{
    size_t count = 0;
    int code = 0, status;
    for (size_t i = 0; i < import->count; i++)
        count += is_in_phase(import, i, phase);
    count = (count + ITEMS_PER_SENDER - 1) / ITEMS_PER_SENDER;
    count = count < SENDERS_MAX ? count : SENDERS_MAX;
    for (size_t index = 0; index < count && code == 0; index++) {
        pid_t pid = fork();
        if (pid == 0)
            _exit(sender_run(import, phase, index, count));
        if (pid < 0) {
            fprintf(stderr, "bilrostctl: cannot start a process: %s\n", strerrordesc_np(errno));
            code = CTL_EXIT_UNAVAILABLE;
        }
    }
    while (wait(&status) > 0)
        if (code == 0)
            code = WIFEXITED(status) ? WEXITSTATUS(status) : CTL_EXIT_UNAVAILABLE;
    return code;
}

/* Finds out whether the node knows check_only, from its reason to reject an invalid request. */
static int probe_check_only(struct import *import)
{
    struct buf answer = {0};
    struct ctl_call c = {"POST", "/retain", {"check_only: probe"}, STR("")};
    size_t i = 0;
    while (i < import->count && !is_in_phase(import, i, PHASE_CHECK))
        i++;
    int r = i < import->count ? ctl_call_quiet(import->options, &c, &answer) : 0;
    import->has_check_only = str_has_prefix(buf_str(&answer), STR("check_only must be"));
    buf_deinit(&answer);
    return r == CTL_EXIT_REFUSED ? 0 : r;
}

static int check_all_messages(const struct import *import)
{
    int first = 0;
    for (size_t i = 0; i < import->count; i++) {
        int r = import->shared->state[i].action > IMPORT_ADD
                    ? ctl_import_check_messages(import, import->item[i])
                    : 0;
        first = first ? first : r;
    }
    if (first)
        fputs("bilrostctl: nothing was changed\n", stderr);
    return first;
}

static int plan_and_apply(struct import *import)
{
    int r = ctl_import_plan(import);
    r = r ? r : probe_check_only(import);
    r = r ? r : phase_run(import, PHASE_CHECK);
    if (r)
        return r;
    ctl_import_warn(import);
    r = check_all_messages(import);
    if (r && !import->options->is_dry_run)
        return r;
    for (unsigned phase = 0; r == 0 && phase < PHASE_COUNT && !import->options->is_dry_run; phase++)
        r = phase_run(import, phase);
    ctl_import_report(import);
    return r;
}

int ctl_import(const struct ctl_options *o, const char *file)
{
    struct import import = {.options = o, .file = file};
    int r = ctl_import_file_read(&import);
    r = r ? r : ctl_import_plan_read_cluster(&import);
    size_t size = sizeof *import.shared + import.count * sizeof *import.shared->state;
    import.shared = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    must(import.shared != MAP_FAILED);
    r = r ? r : plan_and_apply(&import);
    munmap(import.shared, size);
    for (size_t i = 0; i < import.count; i++) {
        str_free(&import.item[i]->key);
        str_free(&import.item[i]->wanted);
        str_free(&import.item[i]->current);
        mem_free(import.item[i]);
    }
    mem_free(import.item);
    map_deinit(&import.by_key);
    codec_json_free(import.tenants);
    return r;
}
