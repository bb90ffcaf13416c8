/* Implements attempt.h.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/mqtt/attempt.h"

#include <stdlib.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "sim/mqtt/simulation.h"

#define EVENTS_PER_SECOND UINT64_C(1000000) /* roughly, for a child that cannot count them */
#define PROCESSOR_SECONDS_MAX 120           /* then a loop counts as endless */

/* The coverage build has this function. */
void __gcov_dump(void) __attribute__((weak));

static void story_print(const struct check_finding *f)
{
    struct buf text = {0};
    if (f)
        check_story(&play.history, f, &text);
    printf("%.*s", STR_ARG(buf_str(&text)));
    buf_deinit(&text);
}

static _Noreturn void child_main(const struct scenario *s, struct attempt_output output,
                                 struct attempt *out)
{
    must(setrlimit(RLIMIT_CPU, &(struct rlimit){PROCESSOR_SECONDS_MAX, RLIM_INFINITY}) == 0);
    setvbuf(stdout, NULL, _IOLBF, 0);
    out->simulated_usec = simulation_run(s, output.is_verbose);
    out->trace = sys_trace();
    out->event_count = sys_event_count();
    check_history(&play.history, &out->check);
    if (output.story_of)
        story_print(attempt_find(out, output.story_of));
    if (s->settings.is_left)
        simulation_leave();

    fflush(stdout);
    if (__gcov_dump)
        __gcov_dump();
    _exit(0);
}

/* The first line of what the child has written, such as a failed assertion, names the kind. */
static void crash_report(int errors, int status, struct attempt_output output, struct attempt *out)
{
    char text[4096] = "";
    size_t index = usec_min(out->check.finding_count, CHECK_FINDINGS_MAX - 1);
    struct check_finding *f = &out->check.finding[index];
    must(pread(errors, text, sizeof text - 1, 0) >= 0);
    if (output.is_verbose || output.story_of)
        fputs(text, stdout);

    text[strcspn(text, "\n")] = 0;
    const char *why = text[0] || !WIFSIGNALED(status) ? text : strsignal(WTERMSIG(status));
    out->check.finding_count = index + 1;
    *f = (struct check_finding){.count = 1};
    bool is_deliberate = WIFEXITED(status) && WEXITSTATUS(status) == PLAY_FAILED;
    bool has_hung = WIFSIGNALED(status) && WTERMSIG(status) == SIGXCPU;
    if (out->event_count == 0)
        out->event_count = (has_hung ? PROCESSOR_SECONDS_MAX : 1) * EVENTS_PER_SECOND;
    snprintf(f->kind, sizeof f->kind, "%s%.80s", is_deliberate ? "" : "crash: ", why);
    str_copy(f->text, sizeof f->text, str_of(why));
}

void attempt_run(const struct scenario *s, struct attempt_output output, struct attempt *out)
{
    struct attempt *shared =
        mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    int errors = memfd_create("errors", 0), status;
    must(shared != MAP_FAILED && errors >= 0);

    fflush(stdout);
    pid_t child = fork();
    if (child == 0) {
        must(dup2(errors, STDERR_FILENO) >= 0);
        child_main(s, output, shared);
    }
    must(child > 0 && waitpid(child, &status, 0) == child);

    *out = *shared;
    if (status != 0)
        crash_report(errors, status, output, out);
    close(errors);
    must(munmap(shared, sizeof *shared) == 0);
}

const struct check_finding *attempt_find(const struct attempt *a, const char *kind)
{
    for (size_t i = 0; i < a->check.finding_count; i++)
        if (strcmp(a->check.finding[i].kind, kind) == 0)
            return &a->check.finding[i];
    return NULL;
}
