/* Implements generate.h.  SPDX-License-Identifier: Apache-2.0
 *
 * 1. A password of a list is on the disk before its user exists. A second run takes it from there, so
 *    an interrupted command can be repeated.
 * 2. A list never changes a user that exists: its device has a password already. */
#include "ctl/convert/generate.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <strings.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sysexits.h>
#include <unistd.h>

#include "base/arena.h"
#include "base/escape.h"
#include "base/hash.h"
#include "base/mem.h"
#include "base/text.h"
#include "crypto/generated.h"
#include "crypto/successor.h"
#include "ctl/import/export.h"
#include "ctl/import/import.h"
#include "net/file.h"

#define HEADER "name,password"
#define NAME_BYTES_MAX 65535
#define NAMED_MAX 10 /* users that a warning names */
#define LOCK_TRIES 30
#define LOCK_PAUSE_USEC 100000

/* ---- one user ---- */

static void password_print(const struct ctl_options *o, const char *name, const char *password)
{
    if (!o->is_json) {
        puts(password);
        return;
    }

    struct buf json = {0};
    codec_json_put(ctl_member_begin(&json, "name"), str_of(name));
    codec_json_put(ctl_member_begin(&json, "password"), str_of(password));
    printf("%.*s}\n", STR_ARG(buf_str(&json)));
    buf_wipe(&json);
}

int ctl_generate(const struct ctl_options *o, const char *name, const char *roles, bool exists)
{
    char password[CRYPTO_GENERATED_LEN + 1], hash[CRYPTO_PASSWORD_TEXT_MAX];
    crypto_generated_make(password);
    crypto_generated_hash(str_of(name), str_of(password), hash);

    struct ctl_draft draft = {.method = "PUT", .path = "/user"};
    ctl_draft_param(&draft, "user_id", str_of(name));
    if (!exists)
        ctl_draft_param(&draft, "create", STR("true"));
    if (o->has_tenant)
        ctl_draft_param(&draft, exists ? "tenant_id" : "tenant", str_of(o->tenant));
    if (roles)
        ctl_draft_param(&draft, "roles", str_of(roles));
    buf_printf(&draft.body, "{\"password\":\"%s\"}", hash);

    struct ctl_call call = ctl_draft_call(&draft);
    int code = ctl_call(o, &call, NULL);
    if (code == 0)
        password_print(o, name, password);

    ctl_draft_deinit(&draft);
    explicit_bzero(password, sizeof password);
    return code;
}

/* ---- a list ---- */

struct user {
    struct str name;
    char password[CRYPTO_GENERATED_LEN + 1]; /* empty: the file of passwords lacks it */
    bool exists;                             /* in the cluster */
};

struct list_run {
    const struct ctl_options *options;
    const char *names_file, *passwords_file;
    struct arena memory;
    struct user **user; /* of names_file */
    size_t count, cap;
    struct map by_name;
    size_t existing_count;
    size_t differing_count; /* of these: the file has another password than the cluster */
    size_t warning_count;
};

static bool has_name(const void *item, const void *name)
{
    return str_eq(((const struct user *)item)->name, *(const struct str *)name);
}

static struct user *user_find(const struct list_run *run, struct str name)
{
    return map_find(&run->by_name, hash_str(name, 0), has_name, &name);
}

static void user_add(struct list_run *run, struct str name)
{
    struct user *user = arena_alloc(&run->memory, sizeof *user);
    *user = (struct user){.name = arena_dup(&run->memory, name)};
    map_put(&run->by_name, hash_str(name, 0), user);

    run->user = mem_grow(run->user, &run->cap, run->count + 1, sizeof(struct user *));
    run->user[run->count++] = user;
}

static int line_refuse(const char *file, unsigned number, const char *why)
{
    fprintf(stderr, "bilrostctl: %s: line %u: %s. Nothing was changed\n", file, number, why);
    return CTL_EXIT_DAMAGED;
}

/* A spreadsheet may put each cell in quotes. */
static struct str cell_text(struct str cell)
{
    cell = text_trim(cell);
    if (cell.n >= 2 && cell.p[0] == '"' && cell.p[cell.n - 1] == '"')
        return str_view(cell.p + 1, cell.n - 2);
    return cell;
}

static bool is_separator(char c)
{
    return c == ',' || c == ';' || c == '\t';
}

/* The file of passwords is opened in a spreadsheet, where a formula could pass the passwords on. */
static bool begins_as_formula(struct str name)
{
    return name.n > 0 && name.p[0] != 0 && strchr("=+-@", name.p[0]);
}

static bool is_phone_number(struct str name)
{
    for (size_t i = 1; i < name.n; i++)
        if (name.p[i] < '0' || name.p[i] > '9')
            return false;
    return name.n > 1 && name.p[0] == '+';
}

/* NULL: it has none. The result may be in `scratch`. */
static const char *name_problem(struct str line, struct str name, char scratch[TEXT_ERROR_MAX])
{
    if (name.n > NAME_BYTES_MAX)
        return "a name has at most 65535 bytes";
    if (str_has_prefix(name, STR("#")))
        return "this file has no comments";
    if (begins_as_formula(name) && !is_phone_number(name))
        return "a spreadsheet would take this name for a formula: add it with user generate";
    for (size_t i = 0; i < name.n; i++) {
        if (is_separator(name.p[i]) || name.p[i] == '"')
            return "a line has one name, without commas, semicolons, tabs and quotes";
        if ((uint8_t)name.p[i] < ' ')
            return "the name has a control character";
    }

    /* Its device would send another name, and could not log in. */
    struct text_lookalike lookalike;
    if (!str_is_utf8(name))
        return "the name is not UTF-8: save the file as UTF-8";
    if (text_lookalike_find(name, &lookalike)) {
        text_character_describe(line, (size_t)(name.p - line.p) + lookalike.at, scratch);
        return scratch;
    }
    return NULL;
}

static int names_read(struct list_run *run)
{
    struct buf text = {0};
    bool has_phone_number = false;
    int code = ctl_import_read_text(run->names_file, &text);
    struct str rest = buf_str(&text), line;

    for (unsigned number = 1; code == 0 && rest.n > 0 && str_next(&rest, '\n', &line); number++) {
        char scratch[TEXT_ERROR_MAX];
        struct str name = cell_text(line);
        const char *problem = name_problem(line, name, scratch);
        if (problem)
            code = line_refuse(run->names_file, number, problem);
        else if (name.n > 0 && !user_find(run, name))
            user_add(run, name);
        has_phone_number |= is_phone_number(name);
    }
    buf_deinit(&text);

    if (code == 0 && has_phone_number)
        fprintf(stderr,
                "bilrostctl: warning: a spreadsheet drops the + of the names in %s: open that "
                "column as text\n",
                run->passwords_file);

    if (code == 0 && run->count == 0) {
        fprintf(stderr, "bilrostctl: %s has no names\n", run->names_file);
        return CTL_EXIT_DAMAGED;
    }
    return code;
}

static struct str cell_take(struct str *line)
{
    size_t len = 0;
    while (len < line->n && !is_separator(line->p[len]))
        len++;

    struct str cell = cell_text(str_view(line->p, len));
    size_t used = len < line->n ? len + 1 : len;
    *line = str_view(line->p + used, line->n - used);
    return cell;
}

/* Returns false if the line is not one of ours. Any other password would need a slow hash. People may
 * have added columns. */
static bool password_line_take(struct list_run *run, struct str line)
{
    struct str name = cell_take(&line), password = cell_take(&line), heading = STR("password");
    if (!crypto_generated_has_form(password))
        return password.n == heading.n && strncasecmp(password.p, heading.p, heading.n) == 0;

    struct user *user = user_find(run, name);
    if (user)
        (void)str_copy(user->password, sizeof user->password, password);
    return true;
}

/* Also writes what must come before the next line of this file. */
static int passwords_read(struct list_run *run, struct buf *out_lead)
{
    struct buf text = {0}, bytes = {0};
    int code = ctl_import_read_text(run->passwords_file, &text);
    struct str rest = buf_str(&text), line;

    for (unsigned number = 1; code == 0 && rest.n > 0 && str_next(&rest, '\n', &line); number++)
        if (text_trim(line).n > 0 && !password_line_take(run, line))
            code = line_refuse(run->passwords_file, number,
                               "this is not a name with a generated password");

    /* Lines of UTF-8 would ruin a file that a spreadsheet has saved in another encoding. */
    if (code == 0 && net_file_read(run->passwords_file, &bytes) == 0 && bytes.n > 0 &&
        memchr(bytes.p, 0, bytes.n))
        code = line_refuse(run->passwords_file, 1, "save this file as UTF-8, or name a new one");

    if (text.n == 0)
        buf_put_str(out_lead, STR(HEADER "\n"));
    else if (bytes.n > 0 && bytes.p[bytes.n - 1] != '\n')
        buf_put_u8(out_lead, '\n');
    buf_wipe(&text);
    buf_wipe(&bytes);
    return code;
}

static void warn_about(struct list_run *run, const struct user *user, const char *what)
{
    if (run->warning_count++ >= NAMED_MAX)
        return;

    struct buf name = {0};
    escape_put(&name, user->name);
    fprintf(stderr, "bilrostctl: warning: %.*s %s\n", STR_ARG(buf_str(&name)), what);
    buf_deinit(&name);
}

/* User names are unique in the cluster, so the list of a customer may have the name of a stranger. */
static bool is_of_other_tenant(const struct list_run *run, const struct codec_json *line)
{
    struct str tenant = text_of(line, "tenant");
    return run->options->has_tenant &&
           !str_eq(tenant.n > 0 ? tenant : STR("default"), str_of(run->options->tenant));
}

static void on_cluster_user(void *arg, struct str line)
{
    struct list_run *run = arg;
    struct codec_json *j = ctl_line_parse(line);
    struct user *user = user_find(run, text_of(j, "name"));
    if (user && !user->exists) {
        user->exists = true;
        run->existing_count++;
        if (is_of_other_tenant(run, j))
            warn_about(run, user, "exists in another tenant, and is not added");
    }

    if (user && user->password[0]) {
        char hash[CRYPTO_PASSWORD_TEXT_MAX];
        crypto_generated_hash(user->name, str_of(user->password), hash);
        if (!crypto_hash_stands_for(text_of(j, "password"), str_of(hash))) {
            run->differing_count++;
            warn_about(run, user, "has another password than the file says");
        }
    }
    codec_json_free(j);
}

static int file_error(const char *file, const char *why)
{
    fprintf(stderr, "bilrostctl: %s: %s. Nothing was changed\n", file, why);
    return EX_CANTCREAT;
}

/* A new file survives a power cut only with its name. */
static bool parent_sync(const char *file)
{
    const char *slash = strrchr(file, '/');
    char *dir = slash ? mem_dup(file, (size_t)(slash - file) + 1) : mem_dup_text(".");
    int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    mem_free(dir);
    if (fd < 0)
        return errno == EACCES;

    bool is_synced = fsync(fd) == 0 || errno == EINVAL;
    close(fd);
    return is_synced;
}

/* Generates the missing passwords, and appends them to the file behind `lines`. */
static int passwords_append(struct list_run *run, int fd, struct buf *lines)
{
    for (size_t i = 0; i < run->count; i++) {
        struct user *user = run->user[i];
        if (!user->exists && user->password[0])
            warn_about(run, user,
                       "gets the password that the file has already; if that was revoked, run user "
                       "regenerate");
        if (user->exists || user->password[0])
            continue;
        crypto_generated_make(user->password);
        buf_printf(lines, "%.*s,%s\n", STR_ARG(user->name), user->password);
    }

    off_t old_len = lseek(fd, 0, SEEK_END);
    size_t written = 0;
    for (ssize_t n; written < lines->n; written += (size_t)n)
        if ((n = write(fd, lines->p + written, lines->n - written)) <= 0)
            break;
    if (written == lines->n && fsync(fd) == 0 && parent_sync(run->passwords_file))
        return 0;

    /* Half a line would make the next run refuse the file. */
    int code = file_error(run->passwords_file, strerrordesc_np(errno));
    if (ftruncate(fd, old_len) < 0)
        fprintf(stderr, "bilrostctl: remove the last line of %s\n", run->passwords_file);
    return code;
}

static void import_line_put(const struct user *user, struct str roles, struct buf *out)
{
    char hash[CRYPTO_PASSWORD_TEXT_MAX];
    crypto_generated_hash(user->name, str_of(user->password), hash);

    buf_put_str(out, STR("{\"kind\":\"user\",\"name\":"));
    codec_json_put(out, user->name);
    buf_printf(out, ",\"password\":\"%s\"", hash);

    const char *before = ",\"roles\":[";
    bool has_roles = roles.n > 0;
    for (struct str role; roles.n > 0 && str_next(&roles, ',', &role); before = ",") {
        buf_put_str(out, str_of(before));
        codec_json_put(out, role);
    }
    buf_put_str(out, has_roles ? STR("]}\n") : STR("}\n"));
}

static int users_add(const struct ctl_options *o, const struct list_run *run, const char *roles)
{
    struct buf lines = {0};
    for (size_t i = 0; i < run->count; i++)
        if (!run->user[i]->exists)
            import_line_put(run->user[i], str_of(roles ? roles : ""), &lines);

    int code = lines.n > 0 ? ctl_import_text(o, "the new users", buf_str(&lines)) : 0;
    buf_deinit(&lines);
    if (code) {
        fprintf(stderr, "bilrostctl: some users may be missing: keep %s, and repeat the command\n",
                run->passwords_file);
        return code;
    }

    size_t added_count = run->count - run->existing_count;
    if (o->is_json)
        printf("{\"added\":%zu,\"existing\":%zu,\"differing\":%zu}\n", added_count,
               run->existing_count, run->differing_count);
    else
        printf("%zu added, with passwords in %s; %zu exist already and keep theirs\n", added_count,
               run->passwords_file, run->existing_count);

    if (run->warning_count > NAMED_MAX)
        fprintf(stderr, "bilrostctl: %zu further warnings\n", run->warning_count - NAMED_MAX);
    return 0;
}

/* The processes of a command that was just killed need a moment to end. A file system without locks
 * is no obstacle. */
static bool lock_take(int fd)
{
    for (int i = 0; i < LOCK_TRIES; i++) {
        if (flock(fd, LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK)
            return true;
        usleep(LOCK_PAUSE_USEC);
    }
    return false;
}

/* Returns a locked descriptor, or -1 after it has printed why. */
static int passwords_open(const char *file)
{
    if (strcmp(file, "-") == 0) {
        (void)file_error(file, "the passwords need a file");
        return -1;
    }

    struct stat st;
    const char *why = NULL;
    int fd = open(file, O_RDWR | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (fd < 0 || fstat(fd, &st) < 0)
        why = strerrordesc_np(errno);
    else if (!S_ISREG(st.st_mode))
        why = "the passwords need a regular file";
    else if (!lock_take(fd))
        why = "another command is writing it";
    else if (st.st_mode & S_IROTH)
        fprintf(stderr, "bilrostctl: warning: all users can read %s\n", file);
    if (!why)
        return fd;

    (void)file_error(file, why);
    if (fd >= 0)
        close(fd);
    return -1;
}

static int list_run_with_file(const struct ctl_options *o, struct list_run *run, const char *roles)
{
    int fd = passwords_open(run->passwords_file);
    if (fd < 0)
        return EX_CANTCREAT;

    struct ctl_options patient = *o;
    patient.is_patient = true;
    struct buf lines = {0};
    int code = passwords_read(run, &lines);
    if (code == 0)
        code = ctl_export_kind(&patient, CTL_USER, on_cluster_user, run);
    if (code == 0)
        code = passwords_append(run, fd, &lines);
    buf_wipe(&lines);

    if (code == 0)
        code = users_add(o, run, roles);
    close(fd);
    return code;
}

int ctl_generate_all(const struct ctl_options *o, const char *names_file,
                     const char *passwords_file, const char *roles)
{
    struct list_run run = {
        .options = o, .names_file = names_file, .passwords_file = passwords_file};
    int code = names_read(&run);
    if (code == 0)
        code = list_run_with_file(o, &run, roles);

    for (size_t i = 0; i < run.count; i++)
        explicit_bzero(run.user[i]->password, sizeof run.user[i]->password);
    mem_free(run.user);
    map_deinit(&run.by_name);
    arena_deinit(&run.memory);
    return code;
}
