/* The log output.  SPDX-License-Identifier: Apache-2.0
 *
 * Under systemd, each line goes to the journal with its fields in upper case, for filters such as
 * `journalctl CLIENT_ID=x`.  Otherwise it is printed as text.  Any thread. */
#include "node/sink_priv.h"

#define SD_JOURNAL_SUPPRESS_LOCATION
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <systemd/sd-journal.h>
#include <time.h>
#include <unistd.h>

#include "base/escape.h"

#define FIELDS_MAX 16
#define LINE_LEN 256      /* most lines are shorter */
#define VALUE_LEN_MAX 256 /* bytes of a field in the text; the journal field has all */

static const struct {
    const char *name;
    enum log_level level;
} levels[] = {
    {"error", LOG_LEVEL_ERROR}, {"warn", LOG_LEVEL_WARN},   {"notice", LOG_LEVEL_NOTICE},
    {"info", LOG_LEVEL_INFO},   {"debug", LOG_LEVEL_DEBUG},
};

static const char *level_name(enum log_level level)
{
    for (size_t i = 0; i < countof(levels); i++)
        if (levels[i].level == level)
            return levels[i].name;
    return "info";
}

static uint8_t journal_field_char(char c)
{
    return (uint8_t)(c >= 'a' && c <= 'z' ? c - 32 : c == '.' || c == '-' ? '_' : c);
}

/* Appends the text with its fields, so that both outputs show the same. */
static void put_text(struct buf *b, struct str text, const struct log_field *field,
                     size_t field_count)
{
    escape_put(b, text);
    for (size_t i = 0; i < field_count; i++) {
        buf_put_u8(b, ' ');
        buf_put_str(b, str_of(field[i].key));
        buf_put_u8(b, '=');
        escape_put_value(b, field[i].value, VALUE_LEN_MAX);
    }
}

/* Sends one entry to the journal.  Its "KEY=value" fields are built in one buffer, and `start` has
 * their offsets. */
static void write_journal(void *arg, enum log_level level, const char *event, struct str text,
                          const struct log_field *field, size_t field_count)
{
    (void)arg;
    struct buf b = {0};
    struct iovec iov[FIELDS_MAX + 4];
    size_t start[FIELDS_MAX + 5], count = 0;
    start[count++] = b.n;
    buf_printf(&b, "PRIORITY=%d", (int)level);
    start[count++] = b.n;
    buf_printf(&b, "BILROST_EVENT=%s", event);
    start[count++] = b.n;
    buf_put_str(&b, STR("MESSAGE="));
    put_text(&b, text, field, field_count);
    for (size_t i = 0; i < field_count && i < FIELDS_MAX; i++) {
        start[count++] = b.n;
        for (const char *k = field[i].key; *k; k++)
            buf_put_u8(&b, journal_field_char(*k));
        buf_put_u8(&b, '=');
        buf_put_str(&b, field[i].value);
    }
    start[count] = b.n;
    for (size_t i = 0; i < count; i++)
        iov[i] = (struct iovec){b.p + start[i], start[i + 1] - start[i]};
    (void)sd_journal_sendv(iov, (int)count);
    buf_deinit(&b);
}

static void write_text(void *arg, enum log_level level, const char *event, struct str text,
                       const struct log_field *field, size_t field_count)
{
    const struct node_sink *sink = arg;
    struct buf b = {0};
    struct timespec t;
    struct tm tm;
    char second[32];
    clock_gettime(CLOCK_REALTIME, &t);
    gmtime_r(&t.tv_sec, &tm);
    must(strftime(second, sizeof second, "%Y-%m-%dT%H:%M:%S", &tm) > 0);
    (void)buf_reserve(&b, LINE_LEN);
    buf_printf(&b, "%s.%03ldZ %s %s: ", second, t.tv_nsec / 1000000, level_name(level), event);
    put_text(&b, text, field, field_count);
    buf_put_u8(&b, '\n');
    /* one call, so that lines of several threads do not mix */
    ssize_t r = write(sink->fd, b.p, b.n);
    (void)r;
    buf_deinit(&b);
}

/* systemd sets JOURNAL_STREAM to the file of our standard error if that is the journal
 * (sd-daemon(3)). */
static bool is_journal(void)
{
    const char *stream = getenv("JOURNAL_STREAM");
    struct stat st;
    unsigned long long dev, ino;
    return stream && sscanf(stream, "%llu:%llu", &dev, &ino) == 2 &&
           fstat(STDERR_FILENO, &st) == 0 && st.st_dev == dev && st.st_ino == ino;
}

void node_sink_level_set(struct node_sink *s, const char *level)
{
    for (size_t i = 0; i < countof(levels); i++)
        if (strcmp(levels[i].name, level) == 0)
            s->log.level_max = levels[i].level;
}

void node_sink_init(struct node_sink *s, const char *level, const char *output)
{
    memset(s, 0, sizeof *s);
    s->fd = strcmp(output, "stdout") == 0 ? STDOUT_FILENO : STDERR_FILENO;
    s->is_journal = is_journal();
    s->log.write = s->is_journal ? write_journal : write_text;
    s->log.arg = s;
    node_sink_level_set(s, level);
}
