/* The fields of a connection and of an event loop that only admit/ uses.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/list.h"
#include "base/map.h"
#include "base/str.h"
#include "net/loop.h"

/* The user of a connection and the roles of its token, as last applied. */
struct broker_conn_account {
    uint64_t version, roles_version, password_digest;
    struct auth_token_roles *roles; /* broker_admit_conn.acl has their rules; NULL: none */
    struct broker_conn *conn; /* these three belong to user_conns.c; NULL: it does not have c */
    struct list same_user;
    uint64_t user_hash;
    bool is_user;          /* of the cluster */
    bool is_of_file;       /* the password file has admitted it */
    bool has_rules;        /* broker_admit_conn.acl has its rules */
    bool has_fixed_tenant; /* the login named the tenant, so that of the user does not count */
};

struct broker_admit_conn {
    struct auth_acl *acl;         /* of its login or user; NULL: the rules of the files */
    struct broker_access *access; /* answers of a service; NULL: the access rules decide */
    uint64_t allowed_topic_hash;  /* of the last topic that the rules allowed for publishing */
    uint64_t bans_version;        /* when the bans were last checked */
    struct broker_conn_account *account; /* NULL: anonymous */
    uint32_t kept_kib;                   /* of broker_limit_keep_message */
    uint32_t answer_bytes;               /* of broker_limit_note_answers */
    uint32_t acl_version;                /* of the loop, when the subscriptions were last checked */
    uint8_t exceeded;        /* enum broker_limit: the one that refuses this connection */
    bool is_in_large_packet; /* it counts in large_packet_count of its tenant */
    bool had_transfer;       /* its last large packet went to other nodes */
};

#define BROKER_FORMER_FILES_MAX 256

struct broker_admit_loop {
    struct map tenants; /* by the names that logins use (join.c) */
    struct map users;   /* user_conns.c */
    struct list rehashes;
    size_t rehash_bytes;
    uint64_t former_files[BROKER_FORMER_FILES_MAX]; /* their auth_files_digest, the latest first */
    usec_t slip_quiet_until, slash_quiet_until;     /* no such warning before (advice.c) */
};

/* Of shortage.c. Loop 0 writes it, and all loops use the atomic fields. */
struct broker_shortage {
    struct net_timer timer;
    struct broker_shortage_start *start; /* the message that starts the timer; NULL: none */
    _Atomic bool is_watched;             /* that message is on its way, or the timer runs */
    _Atomic bool is_hopeless; /* the process is full, and no client is large enough to give way */
    /* The shortage of the process does not concern tenants with fewer bytes. */
    _Atomic uint64_t light_tenant_bytes;
    _Atomic usec_t packet_waited_at; /* when a large packet last waited for memory of the process */
    usec_t full_since;               /* of the process; 0: it is not full */
    usec_t ranked_at;
    size_t next_tenant;                  /* the tenants take turns */
    struct broker_shortage_round *round; /* NULL: none is in progress */
};
