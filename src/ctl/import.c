/* Imports records from lines of JSON, which people may have edited.  SPDX-License-Identifier: Apache-2.0
 *
 * 1. This program and then the node check all lines before the first one takes effect.
 * 2. Every message names the line.  An import can be repeated.
 * 3. Lines about the same name, topic or client are sent in their order. */
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/hash.h"
#include "base/mem.h"
#include "base/text.h"
#include "codec/json.h"
#include "ctl/export.h"
#include "ctl/import_line.h"

#define FILE_BYTES_MAX ((size_t)1 << 30)
/* Processes that send at the same time. Most of the time, each waits for the disks of the nodes. */
#define SENDERS_MAX 32
#define LINES_PER_SENDER 8

struct import {
    const struct ctl_options *options;
    const char *file;
    unsigned line;
    bool is_check_only; /* the node checks the lines and changes nothing */
    uint8_t *sender;    /* by line number: a hash that selects the sending process */
    size_t sender_cap;
    unsigned sender_count, sender_index;
    _Atomic bool *has_failed; /* shared by the senders */
};

static int report_invalid_line(const struct import *import, const char *why)
{
    fprintf(stderr, "bilrostctl: %s: line %u: %s. Nothing was changed\n", import->file,
            import->line, why);
    return CTL_EXIT_DAMAGED;
}

/* Validates a line and assigns it to a sender.  Lines about the same name, topic or client get the
 * same sender, which keeps their order. */
static int line_check(struct import *import, struct str line)
{
    static const char *const key[] = {"name", "topic", "clientId"};
    char why[CODEC_JSON_ERROR_MAX];
    struct codec_json *j = codec_json_parse(line, why);
    bool is_valid = j && ctl_import_line_check(j, why);
    uint64_t hash = 0;
    for (size_t k = 0; k < countof(key); k++)
        hash = hash_str(codec_json_text(codec_json_get(j, key[k])), hash);
    import->sender = mem_grow(import->sender, &import->sender_cap, import->line + 1, 1);
    import->sender[import->line] = (uint8_t)(hash % SENDERS_MAX);
    int r = is_valid ? 0 : report_invalid_line(import, why);
    codec_json_free(j);
    return r;
}

/* Sends the line if it is assigned to this process and no sender has failed. */
static int line_send(struct import *import, struct str line)
{
    char why[CODEC_JSON_ERROR_MAX];
    if (import->sender[import->line] % import->sender_count != import->sender_index ||
        *import->has_failed)
        return 0;
    struct codec_json *j = codec_json_parse(line, why);
    int r = ctl_import_line_send(import->options, j, import->is_check_only);
    if (r && import->is_check_only)
        (void)report_invalid_line(import, "the node does not accept it");
    else if (r)
        fprintf(stderr,
                "bilrostctl: %s: line %u was refused, and other lines may be missing: import the "
                "file again when it is corrected\n",
                import->file, import->line);
    codec_json_free(j);
    return r;
}

static int for_each_line(struct import *import, struct str text,
                         int (*act)(struct import *import, struct str line))
{
    struct str line;
    int r = 0;
    for (import->line = 1; r == 0 && text.n > 0 && str_next(&text, '\n', &line); import->line++)
        if (text_trim(line).n > 0)
            r = act(import, text_trim(line));
    return r;
}

/* Runs in each sender process.  Its errors are captured, and only the first sender that fails
 * prints them, as the others often fail for the same reason. */
static int sender_run(struct import *import, struct str text)
{
    int terminal = dup(STDERR_FILENO), captured = memfd_create("errors", MFD_CLOEXEC);
    char why[4096];
    if (captured >= 0)
        dup2(captured, STDERR_FILENO);
    int code = for_each_line(import, text, line_send);
    if (code && !atomic_exchange(import->has_failed, true)) {
        ssize_t n = pread(captured, why, sizeof why, 0);
        if (n > 0)
            dprintf(terminal, "%.*s", (int)n, why);
    }
    return code;
}

/* Forks the senders and waits for them.  Returns 0 or the first exit code of a failure. */
static int run_senders(struct import *import, struct str text)
{
    unsigned count = import->line / LINES_PER_SENDER + 1;
    int code = 0, status;
    import->sender_count = count < SENDERS_MAX ? count : SENDERS_MAX;
    import->has_failed = mmap(NULL, sizeof *import->has_failed, PROT_READ | PROT_WRITE,
                              MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    must(import->has_failed != MAP_FAILED);
    for (import->sender_index = 0; import->sender_index < import->sender_count && code == 0;
         import->sender_index++) {
        pid_t pid = fork();
        if (pid == 0)
            _exit(sender_run(import, text));
        if (pid < 0) {
            fprintf(stderr, "bilrostctl: cannot start a process: %s\n", strerrordesc_np(errno));
            code = CTL_EXIT_UNAVAILABLE;
        }
    }
    while (wait(&status) > 0)
        if (code == 0)
            code = WIFEXITED(status) ? WEXITSTATUS(status) : CTL_EXIT_UNAVAILABLE;
    munmap(import->has_failed, sizeof *import->has_failed);
    return code;
}

/* Finds out whether the node knows check_only, from its reason to reject an invalid request. */
static int probe_check_only(const struct ctl_options *o, bool *out_is_known)
{
    struct buf answer = {0};
    struct ctl_call c = {"POST", "/retain", {"check_only: probe"}, STR("")};
    int r = ctl_call_quiet(o, &c, &answer);
    *out_is_known = str_has_prefix(buf_str(&answer), STR("check_only must be"));
    buf_deinit(&answer);
    return r == CTL_EXIT_REFUSED ? 0 : r;
}

static int check_and_send(struct import *import, struct str text)
{
    int r = probe_check_only(import->options, &import->is_check_only);
    if (r == 0 && import->is_check_only)
        r = run_senders(import, text);
    import->is_check_only = false;
    return r ? r : run_senders(import, text);
}

/* Returns 0 or -errno. */
static int file_read(const char *file, struct buf *out)
{
    int fd = strcmp(file, "-") == 0 ? dup(STDIN_FILENO) : open(file, O_RDONLY | O_CLOEXEC);
    ssize_t n = 1;
    while (fd >= 0 && n > 0 && out->n < FILE_BYTES_MAX) {
        n = read(fd, buf_reserve(out, 65536), 65536);
        out->n += n > 0 ? (size_t)n : 0;
    }
    int r = fd < 0 || n < 0 ? -errno : n > 0 ? -EFBIG : 0;
    if (fd >= 0)
        close(fd);
    return r;
}

int ctl_import(const struct ctl_options *o, const char *file)
{
    struct import import = {.options = o, .file = file};
    struct buf bytes = {0}, text = {0};
    char why[TEXT_ERROR_MAX];
    int r = file_read(file, &bytes);
    if (r) {
        fprintf(stderr, "bilrostctl: %s: %s\n", file, strerrordesc_np(-r));
        r = CTL_EXIT_REFUSED;
    } else if (text_decode(buf_str(&bytes), &text, why)) {
        fprintf(stderr, "bilrostctl: %s: %s. Nothing was changed\n", file, why);
        r = CTL_EXIT_DAMAGED;
    } else {
        r = for_each_line(&import, buf_str(&text), line_check);
        r = r ? r : check_and_send(&import, buf_str(&text));
    }
    buf_deinit(&bytes);
    buf_deinit(&text);
    mem_free(import.sender);
    return r;
}
