/* Runs the steps of an import.  SPDX-License-Identifier: Apache-2.0
 *
 * 1. This program and then the node check all lines before the first one takes effect.
 * 2. Each step leaves a state that neither loses nor leaks (order.c). So an interrupted import
 *    can be repeated.
 * 3. The requests about one client, or the queues of one tenant, do not run at the same time. */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/hash.h"
#include "ctl/import/import_priv.h"
#include "ctl/core/progress.h"
#include "http/call.h"

/* Processes that send at the same time. Most of the time, each waits for the disks of the nodes. */
#define SENDERS_MAX 32
#define ITEMS_PER_SENDER 8
#define LARGE_LINE_BYTES ((size_t)256 << 10)
#define PHASE_CHECK                                                                                \
    IMPORT_PHASE_COUNT /* its tasks are the items; those of the others are the steps */

static size_t task_count(const struct import *import, unsigned phase)
{
    return phase == PHASE_CHECK ? import->count : import->step_count;
}

static bool is_in_phase(const struct import *import, size_t task, unsigned phase)
{
    if (phase == PHASE_CHECK)
        return import->shared->state[task].action != IMPORT_KEEP;
    return import->step[task].phase == phase;
}

/* A node takes only a few large requests at the same time. */
static size_t sender_of(const struct import *import, size_t task, unsigned phase, size_t count)
{
    const struct import_item *item =
        import->item[phase == PHASE_CHECK ? task : import->step[task].item];
    if (item->kind == CTL_RETAINED && item->wanted.n > LARGE_LINE_BYTES)
        return 0;
    return hash_str(str_of(item->key.p + 1), 0) % count;
}

static int task_run(const struct import *import, size_t task, unsigned phase)
{
    if (phase == PHASE_CHECK)
        return ctl_import_ask(import, task);
    return ctl_import_apply(import, &import->step[task]);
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
    for (size_t i = 0; code == 0 && i < task_count(import, phase) && !import->shared->has_failed;
         i++) {
        if (!is_in_phase(import, i, phase) || sender_of(import, i, phase, count) != index)
            continue;
        code = task_run(import, i, phase);
        import->shared->done_count++;
    }
    if (code && !atomic_exchange(&import->shared->has_failed, true)) {
        ssize_t n = pread(captured, why, sizeof why, 0);
        if (n > 0)
            dprintf(terminal, "%.*s", (int)n, why);
    }
    return code;
}

/* With a connection for each request, another host would use up its ports within seconds. */
static int sender_main(const struct import *import, unsigned phase, size_t index, size_t count)
{
    struct ctl_options options = *import->options;
    struct import own = *import;
    options.connection = http_connection_new();
    own.options = &options;

    int code = sender_run(&own, phase, index, count);
    http_connection_free(options.connection);
    return code;
}

/* Each sender has the writing end of the pipe, so it ends with the last one. */
static void show_progress_until_end(const struct import *import, unsigned phase, size_t total,
                                    int pipe_fd)
{
    struct pollfd senders = {.fd = pipe_fd, .events = POLLIN};
    while (poll(&senders, 1, /*timeout=*/1000) == 0)
        ctl_progress("%zu of %zu %s", (size_t)import->shared->done_count, total,
                     phase == PHASE_CHECK ? "lines are checked" : "changes of this step are done");
}

static int phase_run(const struct import *import, unsigned phase)
{
    size_t total = 0;
    for (size_t i = 0; i < task_count(import, phase); i++)
        total += is_in_phase(import, i, phase);
    size_t count = (total + ITEMS_PER_SENDER - 1) / ITEMS_PER_SENDER;
    count = count < SENDERS_MAX ? count : SENDERS_MAX;

    int code = 0, status, ends[2];
    bool has_pipe = count > 0 && pipe2(ends, O_CLOEXEC) == 0;
    import->shared->done_count = 0;
    for (size_t index = 0; index < count && code == 0; index++) {
        pid_t pid = fork();
        if (pid == 0)
            _exit(sender_main(import, phase, index, count));
        if (pid < 0) {
            fprintf(stderr, "bilrostctl: cannot start a process: %s\n", strerrordesc_np(errno));
            code = CTL_EXIT_UNAVAILABLE;
        }
    }

    if (has_pipe) {
        close(ends[1]);
        show_progress_until_end(import, phase, total, ends[0]);
        close(ends[0]);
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
    int r = ctl_import_tenants_settle(import);
    r = r ? r : ctl_import_plan(import);
    import->changes_limits = ctl_import_changes_limits(import);
    r = r ? r : probe_check_only(import);
    r = r ? r : phase_run(import, PHASE_CHECK);
    r = r ? r : ctl_import_order(import);
    if (r)
        return r;

    ctl_import_warn(import);
    r = check_all_messages(import);
    if (r && !import->options->is_dry_run)
        return r;
    for (unsigned phase = 0; r == 0 && phase < IMPORT_PHASE_COUNT && !import->options->is_dry_run;
         phase++)
        r = phase_run(import, phase);
    if (!import->lines.p)
        ctl_import_report(import);
    return r;
}

static int import_run(const struct ctl_options *o, const char *file, struct str lines)
{
    struct ctl_options patient = *o;
    patient.is_patient = true;
    struct import import = {.options = &patient, .file = file, .lines = lines};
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
    for (size_t i = 0; i < import.step_count; i++)
        str_free(&import.step[i].text);
    mem_free(import.step);
    ctl_tenants_deinit(&import.tenants);
    return r;
}

int ctl_import(const struct ctl_options *o, const char *file)
{
    return import_run(o, file, str_view(NULL, 0));
}

int ctl_import_text(const struct ctl_options *o, const char *name, struct str lines)
{
    must(lines.p != NULL);
    return import_run(o, name, lines);
}
