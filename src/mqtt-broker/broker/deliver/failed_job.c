/* Jobs that fail: they return to their queue, or become dead letters.
 *
 * 1. A job fails if the client refuses it, or leaves while it is the first one in flight.
 * 2. After its last attempt, a job is finished only when a queue has its dead letter.
 * 3. A dead letter that other queues have passed back has no last attempt, so it cannot circle.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/failed_job_priv.h"

#include "base/mem.h"
#include "definition/dead_letter.h"
#include "stores/dead_letter.h"

struct dead_letter {
    struct list link;
    struct broker_job *job; /* NULL: the node stops */
};

bool broker_job_is_last_attempt(const struct broker_job *job)
{
    const struct broker_member *m = job->member;
    return m->terms.attempt_max > 0 && job->lease.failures + 1 >= m->terms.attempt_max &&
           !definition_has_died_in(job->msg->props, broker_member_queue_name(m));
}

static void job_end(struct broker_job *job, enum member_verdict verdict)
{
    struct broker_member *m = job->member;
    broker_member_wake(m);
    broker_job_finish(job, verdict);
}

/* An operator has removed the queue for the dead letters. */
static void collector_restore(const struct broker_member *m)
{
    struct buf topic = {0};
    definition_dead_topic_put(&topic, m->terms.dead_letter_topic, broker_member_queue_name(m));
    stores_collector_ensure(m->conn->loop->stores, m->conn->tenant->name.view, buf_str(&topic),
                            NULL, NULL);
    buf_deinit(&topic);
}

static void dead_letter_done(void *arg, uint8_t reason)
{
    struct dead_letter *letter = arg;
    struct broker_job *job = letter->job;
    list_del(&letter->link);
    mem_free(letter);
    if (!job)
        return;
    if (reason == CODEC_MQTT_RC_NO_MATCHING_SUBSCRIBERS)
        collector_restore(job->member);
    job_end(job, reason == 0 ? MEMBER_DEAD : MEMBER_FAILED);
}

/* In flight, a job has its message only at its last attempt. */
static void job_fail(struct broker_job *job, const char *why)
{
    struct broker_member *m = job->member;
    if (!job->msg || m->machine.state == MEMBER_GONE) {
        job_end(job, MEMBER_FAILED);
        return;
    }
    struct stores_failure failure = {broker_member_queue_name(m), str_of(why),
                                     m->terms.dead_letter_topic, job->msg, &job->lease};
    struct codec_msg *msg = stores_dead_letter_new(m->conn->loop->stores, &failure);
    struct dead_letter *letter = mem_new(sizeof *letter);
    letter->job = job;
    list_push_back(&m->dead_letters, &letter->link);
    list_del(&job->base.link);
    m->conn->loop->conn_ops->publish(m->conn, msg, dead_letter_done, letter);
    codec_msg_unref(msg);
}

void broker_job_refused(struct broker_job *job, uint8_t reason)
{
    struct broker_member *m = job->member;
    if (!m->is_named) { /* [MQTT-4.8.2-6] */
        broker_job_finish(job, MEMBER_DONE);
        return;
    }
    if (m->terms.is_single) {
        member_go_back(&m->machine);
        broker_jobs_free(m, MEMBER_WAITING);
    }
    job_fail(job, codec_mqtt_reason_text(reason));
}

/* Most workers take their jobs in order, so the first one may have crashed this one. A connector leaves at
 * each restart and edit, and judges its messages itself. */
void broker_job_blame_first(struct broker_member *m)
{
    struct broker_job *first = broker_job_first(m, MEMBER_IN_FLIGHT);
    if (first && !broker_member_is_connector(m))
        job_fail(first, "the reader left without an acknowledgement");
}

void broker_failed_jobs_free(struct broker_member *m)
{
    list_pop_each (letter, &m->dead_letters, struct dead_letter, link) {
        broker_job_free(letter->job);
        letter->job = NULL;
    }
}
