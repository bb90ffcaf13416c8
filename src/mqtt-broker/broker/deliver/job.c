/* The memory of a member and its jobs, and the steps that the files about members share.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/job_priv.h"

#include "base/mem.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/output_priv.h"

#define RETRY_USEC (200 * USEC_MSEC)

void broker_member_wake(struct broker_member *m)
{
    m->has_news = true;
    if (list_empty(&m->awake_link))
        list_push_back(&m->conn->deliver.members->awake, &m->awake_link);
    broker_conn_mark_dirty(m->conn);
}

void broker_job_take(struct broker_member *m, const struct stores_delivery *d)
{
    struct broker_job *job = mem_alloc(sizeof(*job) + d->lease.holder.n);
    *job = (struct broker_job){.base = {.number = d->seq, .size = d->lease.size},
                               .member = m,
                               .msg = codec_msg_keep(d->msg),
                               .lease = d->lease};
    if (d->lease.holder.n)
        memcpy(job->holder_bytes, d->lease.holder.p, d->lease.holder.n);
    job->lease.holder.p = job->holder_bytes;
    budget_force_charge(&m->conn->tenant->memory, d->lease.size);
    m->bytes += d->lease.size;
    member_take(&m->machine, &job->base, broker_loop_now(m->conn->loop));
}

void broker_job_release_message(struct broker_job *job)
{
    if (!job->msg)
        return;
    job->member->bytes -= job->lease.size;
    budget_return(&job->member->conn->tenant->memory, job->lease.size);
    job->msg = codec_msg_unref(job->msg);
}

void broker_job_forget_unread(struct broker_job *job)
{
    if (job->unread_hash != 0)
        must(map_del(&job->member->conn->deliver.members->unread, job->unread_hash, job));
    job->unread_hash = 0;
}

void broker_job_free(struct broker_job *job)
{
    broker_job_forget_unread(job);
    broker_job_release_message(job);
    member_drop(&job->member->machine, &job->base);
    str_free(&job->label);
    mem_free(job);
}

void broker_jobs_free(struct broker_member *m, enum member_stage stage)
{
    list_each_item (job, &m->machine.jobs[stage], struct broker_job, base.link)
        broker_job_free(job);
}

void broker_job_finish(struct broker_job *job, enum member_verdict verdict)
{
    struct broker_member *m = job->member;
    if (verdict != MEMBER_DONE && job->label.n > 0)
        member_label(&m->machine, job->label.view);
    member_finish(&m->machine, &job->base, verdict, broker_loop_now(m->conn->loop));
    broker_job_free(job);
}

static struct session_delivery delivery_of(const struct broker_member *m,
                                           const struct codec_msg *msg, uint8_t qos)
{
    return (struct session_delivery){.msg = msg,
                                     .qos = qos,
                                     .is_retain_as_published = m->options.is_as_published,
                                     .sub_id = &m->options.sub_id,
                                     .sub_id_count = m->options.sub_id != 0};
}

bool broker_member_fits(const struct broker_member *m, const struct codec_msg *msg, uint8_t qos)
{
    struct session_delivery d = delivery_of(m, msg, qos);
    return session_fits(m->conn->session, &d);
}

int broker_member_send(struct broker_member *m, const struct codec_msg *msg, uint8_t qos,
                       struct broker_job *job)
{
    struct session_delivery d = delivery_of(m, msg, qos);
    d.lease = job;
    d.is_dup = job && job->lease.repeats > 0;
    if (qos > 0)
        broker_output_note_stored(m->conn, msg);
    return broker_deliver_to(m->conn, &d);
}

bool broker_member_await_output(struct broker_member *m)
{
    struct session_out *out = broker_output_prepare(m->conn);
    broker_conn_request_drained(m->conn, out);
    return session_is_stalled(m->conn->session, out);
}

void broker_member_stop(struct broker_member *m, bool needs_successor)
{
    member_stop(&m->machine, needs_successor);
    broker_jobs_free(m, MEMBER_WAITING);
    broker_member_wake(m);
}

void broker_member_kick(struct broker_member *m, enum session_end_cause cause, uint8_t reason,
                        const char *why)
{
    struct session_event ev = {.type = SESSION_EV_KICK};
    ev.kick = (struct session_refused){.cause = cause,
                                       .reason = reason,
                                       .reason_string = str_of(why),
                                       .why = why,
                                       .topic = broker_member_filter(m)};
    if (m->conn->is_open)
        broker_conn_step(m->conn, &ev);
}

void broker_member_retry_later(struct broker_member *m)
{
    struct broker_loop *l = m->conn->loop;
    member_pause(&m->machine);
    net_timer_set_by(l->net, &l->deliver.members.timer, usec_add(broker_loop_now(l), RETRY_USEC));
}

void broker_member_end_waits(struct broker_member *m)
{
    /* A callback may begin the wait for a later answer. */
    struct list ended;
    list_init(&ended);
    list_pop_each (wait, &m->waits, struct broker_member_wait, link)
        list_push_back(&ended, &wait->link);
    list_pop_each (wait, &ended, struct broker_member_wait, link) {
        wait->done(wait->arg);
        mem_free(wait);
    }

    if (m->delays_detach && (m->machine.state == MEMBER_GONE || m->machine.is_paused)) {
        m->delays_detach = false;
        broker_conn_packet_end(m->conn);
    }
}
