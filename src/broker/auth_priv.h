/* The interface of methods of enhanced authentication. */
#pragma once

#include "broker/auth.h"

/* One method. `step` reads the data of the client from req->data and ends with req->done, now or
 * later on this loop. With E_MORE the client must answer. req->exchange is NULL at the first step.
 * A method that waits must copy the data first. */
struct broker_auth_enhanced {
    const char *name; /* Authentication Method; NULL: any name, as plugins choose theirs */
    unsigned method;  /* of enum broker_auth_method */
    void (*step)(struct broker_auth_request *req, struct net_worker *worker, struct net_loop *here);
    void (*end)(struct broker_auth_request *req); /* frees req->exchange */
};

extern const struct broker_auth_enhanced broker_scram;

/* The password hash of this user; p == NULL: the file does not have it. */
struct str broker_auth_hash_find(const struct broker_auth_files *f, struct str user);
/* The password hash of a user of the cluster, or else of the file; n == 0: none. A view that is valid
 * until the next call or broker_auth_end. */
struct str broker_auth_hash_of(struct broker_auth_request *req, const struct broker_auth_files *f,
                               struct str user);
/* Tells whether the user still has the hash of req->out_login. It can change while a login waits. */
bool broker_auth_hash_is_current(struct broker_auth_request *req, struct str user);
/* For broker_account_read during this login, so that a user is read once. */
struct broker_account *broker_auth_account_ensure(struct broker_auth_request *req);
/* The service for logins; NULL: none. */
const struct broker_http_format *broker_auth_http(const struct broker_auth_files *f);
/* Goes on with the next method, after one that does not know the client. */
void broker_auth_try_next_method(struct broker_auth_request *req, struct broker_auth_files *files);
/* 32 secret bytes of this process. */
const uint64_t *broker_auth_secret(const struct broker_auth_files *f);
