/* Keeps a consistent view of all ranges for a backup.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Every range writes two markers to its log, and nothing between them. The second markers follow
 * when all ranges have committed the first one. Each replica keeps a view of its rows at the first
 * marker.
 *
 * 1. The views of all ranges belong to one moment: that at which the last range committed its first
 * marker. Everything that had been answered before is in the views. If a view contains a change, it
 * also contains, or another view does, everything that led to this change.
 * 2. Between the markers, the leader holds new commands back, for at most PAUSE_USEC. If something
 * else gets between them, such as an entry of a new leader, the cut has failed and is repeated.
 * 3. The views of all replicas of a range are equal, because they belong to the same entry. So
 * another replica can continue when a node fails. */
#include "kv/backup/backup_priv.h"
#include "kv_client/copy.h"

/* Longest pause between the markers. Writes wait this long if another range does not answer. */
#define PAUSE_USEC (500 * USEC_MSEC)
/* Lifetime of an unused view. After a failed backup, the disk keeps deleted rows for this long. */
#define KEEP_USEC (60 * USEC_SEC)
#define BUSY_USEC (10 * USEC_SEC) /* a cut that was used so recently belongs to a running backup */
#define PART_BYTES (512u << 10)
#define ATTEMPT_BITS 8 /* the attempts of one backup differ in the lowest bits of their ids */

/* A replica's view of its rows at the first marker. */
struct kv_cut {
    uint64_t id;
    struct kv_home *home;
    struct kv_state_job view;
    struct kv_spans spans;
    struct net_timer expiry_timer;
    usec_t used_at;
    unsigned reader_count;
    bool is_ready, is_dropped;
};

enum pause_state { PAUSE_REQUESTED, PAUSE_ON, PAUSE_ENDING };

/* The leader's pause between the two markers. */
struct kv_cut_pause {
    uint64_t id, term;
    uint64_t first, second; /* indexes of the markers; 0: not in the log yet */
    enum pause_state state;
    bool has_view;
    struct net_timer timer;
};

/* --- views */

/* Frees the cut. While its view is pending or being read, only marks it; that callback frees it. */
static void cut_free(struct kv_cut *c)
{
    net_timer_del(c->home->loop->net, &c->expiry_timer);
    c->is_dropped = true;
    if (!c->is_ready || c->reader_count > 0)
        return;
    if (c->view.view)
        engine_view_free(c->home->store->state, c->view.view);
    kv_spans_free(&c->spans);
    mem_free(c);
}

static void drop_cut(struct kv_replica *r)
{
    struct kv_cut *c = r->backup.cut;
    r->backup.cut = NULL;
    if (c)
        cut_free(c);
}

static void on_view(struct kv_state_job *view)
{
    struct kv_cut *c = container_of(view, struct kv_cut, view);
    c->is_ready = true;
    if (c->is_dropped)
        cut_free(c);
}

static void extend_lifetime(struct kv_cut *c)
{
    c->used_at = kv_loop_now(c->home->loop);
    net_timer_set(c->home->loop->net, &c->expiry_timer, usec_add(c->used_at, KEEP_USEC));
}

static void on_cut_expired(void *arg, usec_t now)
{
    (void)now;
    drop_cut(arg);
}

/* Requests a view of the rows as they are now, for a backup. It replaces an earlier one. */
static void create_cut(struct kv_replica *r, uint64_t id)
{
    struct kv_cut *c = mem_new(sizeof *c);
    drop_cut(r);
    kv_home_flush(r->home); /* the view must not contain later entries of this turn */
    c->id = id;
    c->home = r->home;
    c->spans = kv_spans_all(&r->spaces, &r->range.bounds);
    c->view.loop = r->loop;
    c->view.is_long = true;
    c->view.done = c->view.drop = on_view;
    net_timer_init(&c->expiry_timer, on_cut_expired, r);
    r->backup.cut = c;
    extend_lifetime(c);
    kv_state_view(r->home->store, &c->view);
}

/* Applies the backup marker of an entry, if it has one: creates, keeps or drops the view of the
 * rows. */
void kv_cut_apply(struct kv_replica *r, uint64_t index, const struct range_command *c)
{
    struct kv_cut_pause *p = r->backup.pause;
    struct kv_cut *cut = r->backup.cut;
    if (c->marker == RANGE_MARKER_NONE || index <= r->applied.boot_commit)
        return; /* a marker that is replayed at start belongs to a backup that has ended */
    if (c->marker == RANGE_MARKER_CUT) {
        create_cut(r, c->cut);
        if (p && p->id == c->cut && p->first == index)
            p->has_view = true;
    } else if (cut && cut->id == c->cut && c->marker == RANGE_MARKER_KEEP)
        extend_lifetime(cut);
    else if (cut && cut->id == c->cut && c->marker == RANGE_MARKER_DROP)
        drop_cut(r);
}

/* --- reading */

struct read_job {
    struct net_worker_job job;
    struct kv_cut *cut;
    struct kv_request *request;
    struct kv_loop *loop;
    struct buf from;
    int result;
};

static bool read_row(void *arg, struct str key, struct str value)
{
    struct read_job *read = arg;
    kv_client_row_put(&read->request->reply, key, value);
    return read->request->reply.n < PART_BYTES;
}

/* On a worker thread: appends rows of the view to the reply, from `from` on, up to about
 * PART_BYTES. */
static void read_work(struct net_worker_job *job)
{
    struct read_job *read = container_of(job, struct read_job, job);
    const struct kv_spans *s = &read->cut->spans;
    for (size_t i = 0; i < s->count && read->result == 0; i++) {
        struct str from = buf_str(&s->at[i].from), to = buf_str(&s->at[i].to),
                   at = buf_str(&read->from);
        if (to.n > 0 && str_cmp(to, at) <= 0)
            continue;
        struct engine_scan scan = {.space = s->at[i].space,
                                   .from = str_cmp(from, at) < 0 ? at : from,
                                   .to = to,
                                   .row = read_row,
                                   .arg = read};
        read->result =
            engine_state_scan(read->cut->home->store->state, read->cut->view.view, &scan);
    }
}

static void read_done(struct net_worker_job *job)
{
    struct read_job *read = container_of(job, struct read_job, job);
    bool is_ok = read->result == 0 || read->result == ENGINE_STATE_E_MORE;
    enum outcome outcome = is_ok ? OUTCOME_OK : KV_CUT_E_UNREADABLE;
    /* After a cancelled job the caller tries again, at the next leader if this node stops. */
    kv_request_done(read->loop->net, read->request, job->is_cancelled ? OUTCOME_E_FULL : outcome);
    read->cut->reader_count--;
    if (read->cut->is_dropped)
        cut_free(read->cut);
    buf_deinit(&read->from);
    mem_free(read);
}

/* Starts reading the next part of a backup's view: the rows after the key in cmd->data. */
static void read_begin(struct kv_replica *r, const struct kv_copy_command *cmd,
                       struct kv_request *req)
{
    const struct range_seal *seal = &r->range.seal;
    /* The rows of a sealed range do not change, so its view needs no marker. */
    if (seal->state == RANGE_SEAL_ON && seal->serial == cmd->id &&
        (!r->backup.cut || r->backup.cut->id != cmd->id))
        create_cut(r, cmd->id);
    struct kv_cut *c = r->backup.cut;
    if (!c || c->id != cmd->id || (c->is_ready && !c->view.view)) {
        kv_request_done(r->loop->net, req, OUTCOME_E_CONFLICT);
        return;
    }
    if (!c->is_ready) {
        kv_request_done(r->loop->net, req, OUTCOME_E_FULL); /* the caller tries again */
        return;
    }
    struct read_job *read = mem_new(sizeof *read);
    *read = (struct read_job){.cut = c, .request = req, .loop = r->loop};
    buf_put_str(&read->from, cmd->data);
    if (cmd->data.n > 0)
        buf_put_u8(&read->from, 0); /* the next possible key */
    extend_lifetime(c);
    c->reader_count++;
    list_del(&req->link);
    if (net_worker_push(r->loop->kv->conf.worker, r->loop->net, &read->job, read_work, read_done)) {
        read->job.is_cancelled = true;
        read_done(&read->job);
    }
}

/* --- markers */

static void propose_marker(struct kv_replica *r, enum range_marker marker, uint64_t id)
{
    struct buf payload = {0};
    struct range_command c = {
        .version = r->range.version, .hlc = kv_replica_hlc(r), .marker = marker, .cut = id};
    range_command_marker(&payload, &c);
    kv_propose_command(r, buf_str(&payload));
    buf_deinit(&payload);
}

/* Lets the leader propose the commands that it has held back since the first marker. */
static void pause_end(struct kv_replica *r)
{
    struct kv_cut_pause *p = r->backup.pause;
    if (!p)
        return;
    r->backup.pause = NULL;
    net_timer_del(r->loop->net, &p->timer);
    mem_free(p);
    kv_propose_soon_if_queued(r);
}

static void on_pause_timeout(void *arg, usec_t now)
{
    struct kv_replica *r = arg;
    (void)now;
    pause_end(r);
    kv_replica_report(r, KV_EVENT_COMMAND);
}

bool kv_cut_is_kept(const struct kv_replica *r)
{
    return r->backup.cut != NULL || r->backup.pause != NULL;
}

/* Between the two markers of a backup, the leader proposes no entry except the second marker. */
bool kv_cut_is_paused(const struct kv_replica *r, const struct kv_entry *e)
{
    const struct kv_cut_pause *p = r->backup.pause;
    return p && p->state != PAUSE_REQUESTED && e != r->command.entry;
}

/* Records the log index of a backup's marker. The first marker starts the pause. */
void kv_cut_on_appended(struct kv_replica *r, const struct kv_entry *e)
{
    struct kv_cut_pause *p = r->backup.pause;
    must(!kv_cut_is_paused(r, e)); /* invariant 17 */
    if (!p || e != r->command.entry)
        return;
    if (p->state == PAUSE_REQUESTED) {
        p->state = PAUSE_ON;
        p->first = e->index;
        p->term = e->term;
    } else if (e->term == p->term)
        p->second = e->index;
}

static bool is_other_backup_running(const struct kv_replica *r, uint64_t id)
{
    const struct kv_cut *c = r->backup.cut;
    return c && c->id >> ATTEMPT_BITS != id >> ATTEMPT_BITS &&
           kv_loop_now(r->loop) < usec_add(c->used_at, BUSY_USEC);
}

/* Proposes the first marker. Returns false during a merge, a restore or another backup. */
static bool cut_begin(struct kv_replica *r, uint64_t id)
{
    if (r->backup.pause || r->range.frozen != 0 || r->range.merge.state != RANGE_MERGE_NONE ||
        is_other_backup_running(r, id))
        return false;
    struct kv_cut_pause *p = mem_new(sizeof *p);
    p->id = id;
    net_timer_init(&p->timer, on_pause_timeout, r);
    net_timer_set(r->loop->net, &p->timer, usec_add(kv_loop_now(r->loop), PAUSE_USEC));
    r->backup.pause = p;
    propose_marker(r, RANGE_MARKER_CUT, id);
    return true;
}

/* Proposes the second marker. Returns false if the pause of this cut is not running. */
static bool cut_resume(struct kv_replica *r, uint64_t id)
{
    struct kv_cut_pause *p = r->backup.pause;
    if (!p || p->id != id || p->state != PAUSE_ON)
        return false;
    p->state = PAUSE_ENDING;
    propose_marker(r, RANGE_MARKER_KEEP, id);
    kv_propose_command_first(r);
    return true;
}

/* Proposes the marker for a command of a backup. Returns false if the replica cannot do so now. */
static bool start_marker_command(struct kv_replica *r, const struct kv_copy_command *cmd)
{
    if (!r->is_leader_announced || r->command.request || r->command.entry)
        return false;
    if (cmd->op == KV_COPY_CUT)
        return cut_begin(r, cmd->id);
    if (cmd->op == KV_COPY_RESUME)
        return cut_resume(r, cmd->id);
    if (r->backup.pause) /* this marker would get between those of another backup */
        return false;
    propose_marker(r, cmd->op == KV_COPY_KEEP ? RANGE_MARKER_KEEP : RANGE_MARKER_DROP, cmd->id);
    return true;
}

/* Runs a command of a backup: reads rows, or proposes a marker and answers when it is applied. */
void kv_cut_run(struct kv_replica *r, struct kv_request *req)
{
    struct kv_copy_command cmd;
    if (kv_client_copy_command_decode(req->command.key, &cmd) != 0 || cmd.op > KV_COPY_READ) {
        kv_request_done(r->loop->net, req, OUTCOME_E_INVALID);
        return;
    }
    if (cmd.op == KV_COPY_READ)
        read_begin(r, &cmd, req);
    else if (!start_marker_command(r, &cmd))
        kv_request_done(r->loop->net, req, OUTCOME_E_CONFLICT);
    else {
        r->backup.op = cmd.op;
        r->command.request = req;
        list_del(&req->link);
    }
}

/* True if the command of a backup has ended, with *out as its outcome. The cut has failed if the
 * leader changed, or if an entry got between its two markers. */
static bool cut_poll(struct kv_replica *r, enum kv_copy_op op, enum outcome *out)
{
    const struct kv_cut_pause *p = r->backup.pause;
    *out = OUTCOME_OK;
    if (op != KV_COPY_CUT && op != KV_COPY_RESUME)
        return !r->command.entry;
    if (p && r->command.entry && kv_replica_is_leader(r))
        return false;
    bool is_ok = p && raft_status_get(&r->raft).term == p->term && kv_replica_is_leader(r) &&
                 (op == KV_COPY_CUT ? p->has_view
                                    : p->second == p->first + 1 && r->applied.index >= p->second);
    if (!is_ok)
        *out = OUTCOME_E_CONFLICT;
    if (!is_ok || op == KV_COPY_RESUME)
        pause_end(r);
    return true;
}

/* True if the running command of a backup or restore has ended; *out is then its outcome. */
bool kv_copy_poll(struct kv_replica *r, enum outcome *out)
{
    const struct kv_request *req = r->command.request;
    if (req->command.kind == KV_CMD_CUT)
        return cut_poll(r, r->backup.op, out);
    *out = OUTCOME_OK;
    if (r->backup.restore_count != r->backup.restore_count_before)
        return true;
    *out = OUTCOME_E_CONFLICT;
    return !r->command.entry || !kv_replica_is_leader(r);
}

void kv_cut_close(struct kv_replica *r)
{
    pause_end(r);
    drop_cut(r);
}
