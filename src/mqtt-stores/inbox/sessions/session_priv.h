/* What only the session of a client has: an owner, a will and inbound exchanges.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "inbox/queues/queue_priv.h"

/* More than a session can use. Far below hlc values, which number the wills of the same publisher. */
#define INBOX_EXCHANGES_PER_MS 1024u
#define INBOX_ORPHAN_SLOTS 4096 /* few suffice: an owner rarely still waits for its attach reply */

/* A QoS 2 message from the client whose PUBREL has not arrived, or the reservation for one. */
struct inbox_inbound {
    uint64_t exchange;
    uint64_t reserved_by;    /* the attach_seq of inbox_command_reserve; 0: it was not reserved */
    uint64_t track;          /* not 0 if it was reserved; see inbound.c */
    uint64_t claim, counter; /* these three: as in struct inbox_packet */
    uint32_t content;
    uint16_t packet_id;
    bool is_routed; /* all receivers have the message */
    bool is_unused; /* reserved, and the inbox knows of no PUBLISH; receivers may have one */
    struct inbox_assigned assigned;
};

/* A will that is being published. It may outlive its session. */
struct inbox_pending_will {
    struct heap_node retry; /* not replicated: time of the next attempt, in ms */
    struct inbox_tenant *tenant;
    uint64_t id;
    uint64_t incarnation;
    uint64_t alive_hlc; /* as in struct inbox_effect */
    struct str_owned client, message;
    struct str_owned event; /* as in struct inbox_effect */
    struct inbox_assigned assigned;
};

/* An attach with a will whose session has ended behind the back of its owner: that node was taken for dead, or an
 * operator or a later connection has ended it. */
struct inbox_orphan {
    uint64_t hash; /* of tenant and client */
    uint64_t token;
};

/* session.c */
/* Changes the user of a session, which moves in memory: use the result, and schedule it. */
must_use struct inbox_session *inbox_session_set_user(struct inbox_machine *m,
                                                      struct inbox_session *s, struct str user);
void inbox_session_set_owner(struct inbox_machine *m, struct inbox_session *s,
                             const struct inbox_owner *o);
void inbox_session_clear_owner(struct inbox_machine *m, struct inbox_session *s);
const struct inbox_owner_entry *inbox_owner_next(const struct inbox_machine *m, size_t *at);
void inbox_orphans_free(struct inbox_machine *m);
void inbox_session_free_all(struct inbox_machine *m); /* with the wills; the rows stay */
/* About the bytes that a replica copies or deletes for the will of a session, and with may_end for its rows. */
uint64_t inbox_session_work_bytes(const struct inbox_session *s, bool may_end);
/* Ends a session: removes its rows, asks the host to remove its routes, and publishes its will. */
void inbox_session_end(struct inbox_apply_ctx *st, struct inbox_session *s,
                       enum inbox_drop_cause cause);
/* Detaches a session whose owner has gone. */
void inbox_session_detach(struct inbox_apply_ctx *st, struct inbox_session *s);
/* The same for an owner that was taken for dead. */
void inbox_session_detach_orphan(struct inbox_apply_ctx *st, struct inbox_session *s,
                                 uint64_t alive_hlc);
/* The token of the last such attach of this client, or 0. */
uint64_t inbox_orphan_token(const struct inbox_machine *m, struct str tenant, struct str client);
/* Drops and reports all messages. Returns the number of those with QoS 1 or 2 that the client does
 * not have. */
uint64_t inbox_queue_clear(struct inbox_apply_ctx *st, struct inbox_session *s,
                           enum inbox_drop_cause cause);

/* attach.c */
/* Writes the reply to an attach. inbox_query_attached repeats it when the first one was lost. */
void inbox_attach_reply_put(const struct inbox_machine *m, struct buf *reply,
                            const struct inbox_session *s, bool is_present,
                            const struct inbox_owner *old);
void inbox_sessions_begin_entry(
    struct inbox_machine *m); /* before the first command of a log entry */
void inbox_apply_attach(struct inbox_apply_ctx *st, struct str fields);
void inbox_apply_detach(struct inbox_apply_ctx *st, struct str fields);
void inbox_apply_unbind(struct inbox_apply_ctx *st, struct str fields);
void inbox_apply_delete(struct inbox_apply_ctx *st, struct str fields);

/* will.c */
void inbox_session_publish_will(struct inbox_apply_ctx *st, struct inbox_session *s);
/* The connection may have been dead from alive_hlc on. The will waits at least so long. */
void inbox_session_amend_will(struct inbox_apply_ctx *st, struct inbox_session *s,
                              uint32_t delay_sec_min, uint64_t alive_hlc);
void inbox_session_write_will(struct inbox_apply_ctx *st, const struct inbox_session *s);
void inbox_session_drop_will(struct inbox_apply_ctx *st, struct inbox_session *s);
/* Wills that are being published. */
void inbox_pending_will_add(struct inbox_apply_ctx *st, const struct inbox_session *s,
                            struct str message, struct str event);
struct inbox_pending_will *inbox_pending_will_new(struct inbox_machine *m, struct str tenant,
                                                  const struct inbox_pending_will_row *f,
                                                  struct str client, uint64_t id);
/* Writes the row of the will. */
void inbox_pending_will_write(struct inbox_apply_ctx *st, const struct inbox_pending_will *w);
/* The oldest pending will of a client, or NULL. */
struct inbox_pending_will *inbox_pending_will_first(const struct inbox_machine *m,
                                                    struct str tenant, struct str client);
struct inbox_pending_will *inbox_pending_will_find(const struct inbox_machine *m, struct str tenant,
                                                   struct str client, uint64_t id);
void inbox_pending_will_split(struct inbox_machine *left, struct inbox_machine *right);
const struct heap *inbox_pending_wills(const struct inbox_machine *m); /* by `retry` */
void inbox_pending_will_free(struct inbox_machine *m, struct inbox_pending_will *w);
void inbox_pending_will_publish(struct inbox_apply_ctx *st, struct inbox_pending_will *w);
struct inbox_will *inbox_will_new(uint32_t delay_sec, struct str message);
void inbox_apply_will_done(struct inbox_apply_ctx *st, struct str fields);

/* inbound.c */
void inbox_apply_receive(struct inbox_apply_ctx *st, struct str fields);
void inbox_apply_inbound_routed(struct inbox_apply_ctx *st, struct str fields);
void inbox_apply_reserve(struct inbox_apply_ctx *st, struct str fields);
void inbox_apply_release(struct inbox_apply_ctx *st, struct str fields);
struct inbox_inbound *inbox_inbound_put(struct inbox_live *l, uint16_t packet_id,
                                        uint64_t exchange);
void inbox_inbound_write(struct inbox_apply_ctx *st, const struct inbox_session *s,
                         const struct inbox_inbound *inbound);
uint64_t inbox_inbound_floor(const struct inbox_session *s);
size_t inbox_inbound_open_count(const struct inbox_session *s); /* without unused reservations */

/* presence.c */
void inbox_presence_begin(struct inbox_apply_ctx *st, struct inbox_session *s, struct str presence);
void inbox_presence_end(struct inbox_apply_ctx *st, struct inbox_session *s, struct str reason);
void inbox_presence_load(struct inbox_session *s, struct str presence);
struct str inbox_presence_of(const struct inbox_session *s);
