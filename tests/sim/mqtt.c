/* The simulator of whole nodes with random MQTT clients. mqtt/README.md describes it.
 * SPDX-License-Identifier: Apache-2.0 */
#include <fnmatch.h>
#include <getopt.h>
#include <stdlib.h>

#include "sim/lib/tally.h"
#include "sim/mqtt/attempt.h"
#include "sim/clients/worlds.h"

#define SHORT_COUNT 100
#define KINDS_MAX 128

static const char usage[] =
    "Usage: mqtt --seed N | --seeds FROM COUNT [OPTIONS]\n"
    "  --world NAME   only this world; otherwise each seed chooses one\n"
    "  --find KIND    only such findings count, known or not; * stands for any text\n"
    "  --seconds N    begin no seed after this time\n"
    "  --keep-going   continue after a finding, and tell no story\n"
    "  --no-shrink    tell the story of a finding as it is\n"
    "  -v             print the whole history and the logs of the nodes\n"
    "The worlds:\n";

struct options {
    uint64_t from, count, seconds;
    const struct world *world;
    const char *wanted;
    bool keeps_going, shrinks, is_verbose;
};

/* How often the search has met each kind of finding. */
struct census {
    struct {
        char kind[CHECK_KIND_MAX];
        uint64_t count, first_seed;
    } entry[KINDS_MAX];
    size_t count;
    uint64_t due_count;
};

static void census_add(struct census *c, const struct attempt *a, uint64_t seed)
{
    c->due_count += a->check.due_count;
    for (size_t i = 0; i < a->check.finding_count; i++) {
        const char *kind = a->check.finding[i].kind;
        size_t at = 0;
        while (at < c->count && strcmp(c->entry[at].kind, kind) != 0)
            at++;
        if (at == KINDS_MAX)
            continue;

        if (at == c->count) {
            str_copy(c->entry[c->count++].kind, CHECK_KIND_MAX, str_of(kind));
            c->entry[at].first_seed = seed;
        }
        c->entry[at].count++;
    }
}

static void census_print(const struct census *c)
{
    for (size_t i = 0; i < c->count; i++)
        printf("%s %5llu worlds, first %llu: %s\n",
               check_is_known(c->entry[i].kind) ? "known" : "NEW  ",
               (unsigned long long)c->entry[i].count, (unsigned long long)c->entry[i].first_seed,
               c->entry[i].kind);
    printf("the model has demanded %llu deliveries\n", (unsigned long long)c->due_count);
}

/* The earliest finding that fails the seed, or NULL. */
static const struct check_finding *failure_of(const struct options *o, const struct attempt *a)
{
    const struct check_finding *first = NULL;
    for (size_t i = 0; i < a->check.finding_count; i++) {
        const struct check_finding *f = &a->check.finding[i];
        bool counts = o->wanted ? fnmatch(o->wanted, f->kind, 0) == 0 : !check_is_known(f->kind);
        if (counts && (!first || f->at < first->at))
            first = f;
    }
    return first;
}

static void finding_print(uint64_t seed, const struct check_finding *f)
{
    if (f->at == 0) /* its world has ended before the model could read the history */
        printf("seed %llu: %s\n", (unsigned long long)seed, f->kind);
    else
        printf("seed %llu at %.6f: %s: %s\n", (unsigned long long)seed, (double)f->at / 1e6,
               f->kind, f->text);
}

static void story_tell(const struct options *o, struct scenario *s, const char *kind)
{
    struct attempt again;
    struct buf text = {0};
    size_t count = s->count;
    if (o->shrinks) {
        printf("shrinking its %zu actions; --no-shrink skips that\n", count);
        scenario_shrink(s, kind);
    }

    settings_format(&s->settings, &text);
    printf("%zu of its %zu actions remain, in %.*s", s->count, count, STR_ARG(buf_str(&text)));
    buf_deinit(&text);
    attempt_run(s, (struct attempt_output){o->is_verbose, kind}, &again);
    must(attempt_find(&again, kind) != NULL);
    finding_print(s->settings.seed, attempt_find(&again, kind));
}

/* A seed is worth nothing if it does not repeat its world. */
static bool is_repeatable(const struct scenario *s, const struct attempt *first)
{
    struct attempt again;
    attempt_run(s, ATTEMPT_SILENT, &again);
    if (again.trace != first->trace)
        printf("seed %llu: a second run differs\n", (unsigned long long)s->settings.seed);
    return again.trace == first->trace;
}

static bool seed_passes(const struct options *o, uint64_t seed, struct census *census,
                        struct tally *tally)
{
    struct scenario s;
    struct attempt result;
    scenario_draw(seed, o->world, &s);
    attempt_run(&s, ATTEMPT_SILENT, &result);
    census_add(census, &result, seed);
    tally->simulated_usec += result.simulated_usec;

    const struct check_finding *f = failure_of(o, &result);
    bool passes = !f && (seed != o->from || o->count == 1 || is_repeatable(&s, &result));
    if (o->is_verbose && (!f || o->keeps_going))
        attempt_run(&s, (struct attempt_output){.is_verbose = true}, &(struct attempt){0});
    if (f)
        finding_print(seed, f);
    if (f && !o->keeps_going)
        story_tell(o, &s, f->kind);
    scenario_deinit(&s);
    return passes;
}

static _Noreturn void usage_exit(void)
{
    fputs(usage, stdout);
    for (size_t i = 0; i < world_count; i++)
        printf("  %-14s %s\n", worlds[i].name, worlds[i].description);
    exit(0);
}

static _Noreturn void mistake_exit(const char *what, const char *text)
{
    fprintf(stderr, "mqtt: %s%s; see --help\n", what, text ? text : "");
    exit(2);
}

static uint64_t number_of(const char *text)
{
    uint64_t number;
    if (!str_to_u64(str_of(text), &number))
        mistake_exit("a whole number is missing at: ", text ? text : "the end");
    return number;
}

static struct options options_read(int argc, char **argv)
{
    static const struct option longs[] = {
        {"seed", required_argument, NULL, '1'},    {"seeds", required_argument, NULL, 'n'},
        {"world", required_argument, NULL, 'w'},   {"find", required_argument, NULL, 'f'},
        {"seconds", required_argument, NULL, 't'}, {"keep-going", no_argument, NULL, 'k'},
        {"no-shrink", no_argument, NULL, 's'},     {"short-count", no_argument, NULL, 'c'},
        {"help", no_argument, NULL, 'h'},          {NULL, 0, NULL, 0}};
    struct options o = {.shrinks = true};
    for (int c; (c = getopt_long(argc, argv, "+vh", longs, NULL)) != -1;) {
        if (c == '1' || c == 'n') {
            o.from = number_of(optarg);
            o.count = c == '1' ? 1 : number_of(argv[optind++]);
        } else if (c == 'w') {
            o.world = world_find(optarg);
            if (!o.world)
                mistake_exit("no world has the name ", optarg);
        } else if (c == 'f') {
            o.wanted = optarg;
        } else if (c == 't') {
            o.seconds = number_of(optarg);
        } else if (c == 'k') {
            o.keeps_going = true;
        } else if (c == 's') {
            o.shrinks = false;
        } else if (c == 'v') {
            o.is_verbose = true;
        } else if (c == 'c') {
            printf("%d\n", SHORT_COUNT);
            exit(0);
        } else if (c == 'h') {
            usage_exit();
        } else {
            mistake_exit("an option is wrong", NULL);
        }
    }
    if (optind < argc)
        mistake_exit("this is no option: ", argv[optind]);
    if (o.count == 0)
        mistake_exit("--seed or --seeds must name at least one seed", NULL);
    return o;
}

int main(int argc, char **argv)
{
    static struct census census;
    struct options o = options_read(argc, argv);
    struct tally tally;
    uint64_t passed = 0, failed = 0;
    tally_begin(&tally);

    for (uint64_t seed = o.from; seed - o.from < o.count && (failed == 0 || o.keeps_going);
         seed++) {
        if (o.seconds > 0 && tally_clock() - tally.began > o.seconds * USEC_SEC)
            break;
        if (seed_passes(&o, seed, &census, &tally))
            passed++;
        else
            failed++;
    }

    census_print(&census);
    if (o.wanted && failed == 0)
        printf("no finding matches %s: compare it with the kinds above\n", o.wanted);
    tally_print(&tally);
    printf("%llu passed, %llu failed\n", (unsigned long long)passed, (unsigned long long)failed);
    return failed > 0;
}
