/* A plugin with an enhanced authentication of several steps.
 * SPDX-License-Identifier: Apache-2.0 */
#include <bilrost/plugin.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* settings: its method.  A client says its client id, answers 2+2 and 3*3, and is let in; each reply comes from a
 * thread of its own.  What is to be answered next, and who said he was who, is the state. */
struct sums {
    const struct bilrost_host *host;
    char method[16];
    pthread_mutex_t lock;
    pthread_t thread;
    int has_thread;
};

struct work {
    struct sums *sums;
    const struct bilrost_client *client;
    const struct bilrost_step *step;
    struct bilrost_ask *ask;
};

static int is(struct bilrost_bytes b, const char *text)
{
    return b.n == strlen(text) && memcmp(b.p, text, b.n) == 0;
}

static struct bilrost_bytes say(const char *text)
{
    return (struct bilrost_bytes){text, strlen(text)};
}

static void first(const struct work *w, struct bilrost_reply *r)
{
    static const char much[BILROST_PLUGIN_DATA_MAX + 1];
    r->verdict.answer = is(w->step->method, w->sums->method) ? BILROST_CONTINUE : BILROST_NOT_MINE;
    r->data = say("2+2");
    r->state = say("4");
    if (is(w->step->data, "busy"))
        r->verdict.answer = BILROST_UNAVAILABLE;
    else if (is(w->step->data, "much"))
        r->data = (struct bilrost_bytes){much, sizeof much};
    else if (w->step->data.n != w->client->client_id.n ||
             memcmp(w->step->data.p, w->client->client_id.p, w->step->data.n) != 0)
        r->verdict.answer = BILROST_NOT_AUTHORIZED;
}

static void *answer(void *arg)
{
    struct work *w = arg;
    struct bilrost_reply r = {.verdict = {.answer = BILROST_BAD_PASSWORD},
                              .data = say("wrong sum")};
    if (!w->step->state.p) {
        first(w, &r);
    } else if (!is(w->step->method, w->sums->method)) {
        r.verdict.answer = BILROST_NOT_MINE; /* another plugin's exchange */
    } else if (is(w->step->state, "4") && is(w->step->data, "4")) {
        r.verdict.answer = BILROST_CONTINUE;
        r.data = say("3*3");
        r.state = say("9");
    } else if (is(w->step->state, "9") && is(w->step->data, "9")) {
        r.verdict.answer = BILROST_LET_IN;
        r.verdict.user = w->client->client_id;
        r.verdict.rules =
            say(w->step->is_again ? "pattern readwrite %u/#\npattern readwrite later/#\n"
                                  : "pattern readwrite %u/#\npattern readwrite early/#\n");
        if (w->step->is_again &&
            (w->client->user.n != w->client->client_id.n || w->client->password.p))
            r.verdict.answer = BILROST_NOT_AUTHORIZED;
        r.data = say("bye");
    } else if (is(w->step->state, "9") && is(w->step->data, "nine")) { /* another user */
        r.verdict.answer = BILROST_LET_IN;
        r.verdict.user = say("other");
    }
    w->sums->host->reply(w->ask, &r);
    free(w);
    return NULL;
}

static int open_it(const struct bilrost_host *host, const char *settings, char *error, void **self)
{
    struct sums *s = calloc(1, sizeof *s);
    (void)error;
    s->host = host;
    snprintf(s->method, sizeof s->method, "%s", settings);
    pthread_mutex_init(&s->lock, NULL);
    *self = s;
    return 0;
}

static void close_it(void *self)
{
    struct sums *s = self;
    if (s->has_thread)
        pthread_join(s->thread, NULL);
    pthread_mutex_destroy(&s->lock);
    free(s);
}

static void step(void *self, const struct bilrost_client *client, const struct bilrost_step *step,
                 struct bilrost_ask *ask)
{
    struct sums *s = self;
    struct work *w = malloc(sizeof *w);
    *w = (struct work){s, client, step, ask};
    pthread_mutex_lock(&s->lock);
    if (s->has_thread)
        pthread_join(s->thread, NULL);
    s->has_thread = pthread_create(&s->thread, NULL, answer, w) == 0;
    pthread_mutex_unlock(&s->lock);
}

const struct bilrost_plugin bilrost_plugin = {.abi = BILROST_PLUGIN_ABI,
                                              .size = sizeof(struct bilrost_plugin),
                                              .name = "sums",
                                              .open = open_it,
                                              .close = close_it,
                                              .step = step};
