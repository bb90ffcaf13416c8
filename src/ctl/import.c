/* Imports records from lines of JSON, which people may have edited.  SPDX-License-Identifier: Apache-2.0
 *
 * 1. All lines are checked before the first one is sent.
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

#define EXIT_DAMAGED 65
#define FILE_BYTES_MAX ((size_t)1 << 30)
/* Processes that send at the same time. Most of the time, each waits for the disks of the nodes. */
#define SENDERS_MAX 32
#define LINES_PER_SENDER 8

struct import {
    const struct ctl_options *options;
    const char *file;
    unsigned line;
    char tenant[256]; /* the header tenant_id */
    uint8_t *sender;  /* by line number: a hash that selects the sending process */
    size_t sender_cap;
    unsigned sender_count, sender_index;
    _Atomic bool *has_failed; /* shared by the senders */
};

static int report_invalid_line(const struct import *import, const char *why)
{
    fprintf(stderr, "bilrostctl: %s: line %u: %s. Nothing was changed\n", import->file,
            import->line, why);
    return EXIT_DAMAGED;
}

/* ---- fields ---- */

static int base64_digit(char c)
{
    static const char all[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    const char *at = c ? strchr(all, c) : NULL;
    return at ? (int)(at - all) : -1;
}

static bool base64_decode(struct str s, struct buf *out)
{
    uint32_t bits = 0;
    unsigned count = 0;
    while (s.n > 0 && s.p[s.n - 1] == '=')
        s.n--;
    for (size_t i = 0; i < s.n; i++) {
        int d = base64_digit(s.p[i]);
        if (d < 0)
            return false;
        bits = bits << 6 | (uint32_t)d;
        count += 6;
        if (count >= 8)
            buf_put_u8(out, (uint8_t)(bits >> (count -= 8)));
    }
    return s.n % 4 != 1;
}

/* Appends "payload" or the decoded "payloadBase64".  Returns false for both at once or bad
 * Base64. */
static bool payload_read(const struct codec_json *j, struct buf *out)
{
    const struct codec_json *text = codec_json_get(j, "payload"),
                            *bytes = codec_json_get(j, "payloadBase64");
    if (text)
        buf_put_str(out, codec_json_text(text));
    return !bytes || (!text && base64_decode(codec_json_text(bytes), out));
}

/* Returns why the field is wrong, or NULL. */
static const char *text_check(const struct codec_json *j, const char *name)
{
    static char why[80];
    struct str s = codec_json_text(codec_json_get(j, name));
    bool is_valid = s.n > 0 && !memchr(s.p, 0, s.n) && !memchr(s.p, '\n', s.n);
    snprintf(why, sizeof why, "\"%s\" is missing, empty or has a line break", name);
    return is_valid ? NULL : why;
}

static const char *qos_check(const struct codec_json *j)
{
    const struct codec_json *q = codec_json_get(j, "qos");
    double n = codec_json_number(q);
    bool is_valid = !q || (codec_json_kind(q) == CODEC_JSON_NUMBER && (n == 0 || n == 1 || n == 2));
    return is_valid ? NULL : "\"qos\" must be 0, 1 or 2";
}

/* ---- kinds ---- */

static const char *retained_check(const struct codec_json *j)
{
    struct buf payload = {0};
    bool is_valid = payload_read(j, &payload) && payload.n > 0;
    const char *why = text_check(j, "topic");
    buf_deinit(&payload);
    why = why ? why : qos_check(j);
    return why        ? why
           : is_valid ? NULL
                      : "it needs \"payload\" or \"payloadBase64\", and not an empty one";
}

static int retained_send(const struct import *import, const struct codec_json *j)
{
    struct buf topic = {0}, payload = {0}, answer = {0};
    char header[2][64];
    uint64_t expiry = codec_json_u64(codec_json_get(j, "expirySeconds"));
    buf_printf(&topic, "topic: %.*s", STR_ARG(codec_json_text(codec_json_get(j, "topic"))));
    buf_put_u8(&topic, 0);
    snprintf(header[0], sizeof header[0], "qos: %u",
             (unsigned)codec_json_u64(codec_json_get(j, "qos")));
    snprintf(header[1], sizeof header[1], "expiry_seconds: %llu", (unsigned long long)expiry);
    (void)payload_read(j, &payload);
    struct ctl_call c = {"POST",
                         "/retain",
                         {import->tenant, (const char *)topic.p, header[0],
                          "client_type: bilrostctl",
                          expiry > 0 && expiry < UINT32_MAX ? header[1] : NULL},
                         buf_str(&payload)};
    int r = ctl_call(import->options, &c, &answer);
    buf_deinit(&topic);
    buf_deinit(&payload);
    buf_deinit(&answer);
    return r;
}

static const char *subscription_check(const struct codec_json *j)
{
    const char *why = text_check(j, "clientId");
    why = why ? why : text_check(j, "topicFilter");
    return why ? why : qos_check(j);
}

static int subscription_send(const struct import *import, const struct codec_json *j)
{
    struct buf client = {0}, body = {0}, answer = {0};
    buf_printf(&client, "client_id: %.*s", STR_ARG(codec_json_text(codec_json_get(j, "clientId"))));
    buf_put_u8(&client, 0);
    buf_put_u8(&body, '{');
    codec_json_put(&body, codec_json_text(codec_json_get(j, "topicFilter")));
    buf_printf(&body, ":{\"qos\":%u,\"subId\":%u,\"noLocal\":%s,\"retainAsPublished\":%s}}",
               (unsigned)codec_json_u64(codec_json_get(j, "qos")),
               (unsigned)codec_json_u64(codec_json_get(j, "subscriptionId")),
               codec_json_bool(codec_json_get(j, "noLocal")) ? "true" : "false",
               codec_json_bool(codec_json_get(j, "retainAsPublished")) ? "true" : "false");
    struct ctl_call c = {
        "PUT", "/session/inbox", {import->tenant, (const char *)client.p}, buf_str(&body)};
    int r = ctl_call(import->options, &c, &answer);
    buf_deinit(&client);
    buf_deinit(&body);
    buf_deinit(&answer);
    return r;
}

static const char *account_check(const struct codec_json *j)
{
    return text_check(j, "name");
}

/* Sends a user. Members that the line does not have are removed. */
static int user_send(const struct import *import, const struct codec_json *j)
{
    static const char *const member[] = {"password", "disabled", "tenant",
                                         "operator", "roles",    "rules"};
    struct buf name = {0}, body = {0}, answer = {0};
    buf_printf(&name, "user_id: %.*s", STR_ARG(codec_json_text(codec_json_get(j, "name"))));
    buf_put_u8(&name, 0);
    for (size_t i = 0; i < countof(member); i++) {
        const struct codec_json *value = codec_json_get(j, member[i]);
        buf_printf(&body, "%s\"%s\":", i ? "," : "{", member[i]);
        if (value)
            codec_json_print(value, &body);
        else
            buf_put_str(&body, STR("null"));
    }
    buf_put_u8(&body, '}');
    struct ctl_call c = {"PUT",
                         "/user",
                         {import->tenant, (const char *)name.p, "create: if-missing"},
                         buf_str(&body)};
    int r = ctl_call(import->options, &c, &answer);
    buf_deinit(&name);
    buf_deinit(&body);
    buf_deinit(&answer);
    return r;
}

static int role_send(const struct import *import, const struct codec_json *j)
{
    const struct codec_json *rules = codec_json_get(j, "rules");
    struct buf name = {0}, body = {0}, answer = {0};
    buf_printf(&name, "role_id: %.*s", STR_ARG(codec_json_text(codec_json_get(j, "name"))));
    buf_put_u8(&name, 0);
    for (size_t i = 0; i < codec_json_count(rules); i++)
        buf_printf(&body, "%.*s\n", STR_ARG(codec_json_text(codec_json_at(rules, i))));
    struct ctl_call c = {"PUT", "/role", {import->tenant, (const char *)name.p}, buf_str(&body)};
    int r = ctl_call(import->options, &c, &answer);
    buf_deinit(&name);
    buf_deinit(&body);
    buf_deinit(&answer);
    return r;
}

static const struct {
    const char *kind;
    const char *(*check)(const struct codec_json *j); /* why the line is wrong, or NULL */
    int (*send)(const struct import *import, const struct codec_json *j);
} kinds[] = {
    {"retained", retained_check, retained_send},
    {"subscription", subscription_check, subscription_send},
    {"role", account_check, role_send},
    {"user", account_check, user_send},
};

/* Returns countof(kinds) if the line has no known kind. */
static size_t kind_index(const struct codec_json *j)
{
    struct str kind = codec_json_text(codec_json_get(j, "kind"));
    size_t i = 0;
    while (i < countof(kinds) && !str_eq(kind, str_of(kinds[i].kind)))
        i++;
    return i;
}

/* ---- lines ---- */

/* Validates a line and assigns it to a sender.  Lines about the same name, topic or client get the
 * same sender, which keeps their order. */
static int line_check(struct import *import, struct str line)
{
    static const char *const key[] = {"name", "topic", "clientId"};
    char why[CODEC_JSON_ERROR_MAX];
    struct codec_json *j = codec_json_parse(line, why);
    size_t i = kind_index(j);
    const char *error = !j ? why
                        : i == countof(kinds)
                            ? "\"kind\" must be retained, subscription, role or user"
                            : kinds[i].check(j);
    uint64_t hash = 0;
    for (size_t k = 0; k < countof(key); k++)
        hash = hash_str(codec_json_text(codec_json_get(j, key[k])), hash);
    import->sender = mem_grow(import->sender, &import->sender_cap, import->line + 1, 1);
    import->sender[import->line] = (uint8_t)(hash % SENDERS_MAX);
    int r = error ? report_invalid_line(import, error) : 0;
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
    int r = kinds[kind_index(j)].send(import, j);
    if (r)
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
    return code;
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
    snprintf(import.tenant, sizeof import.tenant, "tenant_id: %s", o->tenant);
    if (r) {
        fprintf(stderr, "bilrostctl: %s: %s\n", file, strerrordesc_np(-r));
        r = CTL_EXIT_REFUSED;
    } else if (text_decode(buf_str(&bytes), &text, why)) {
        fprintf(stderr, "bilrostctl: %s: %s. Nothing was changed\n", file, why);
        r = EXIT_DAMAGED;
    } else {
        r = for_each_line(&import, buf_str(&text), line_check);
        r = r ? r : run_senders(&import, buf_str(&text));
    }
    buf_deinit(&bytes);
    buf_deinit(&text);
    mem_free(import.sender);
    return r;
}
