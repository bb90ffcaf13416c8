/* Internals of the keyring.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/list.h"
#include "cluster/keyring.h"
#include "cluster/cipher_priv.h"

struct cluster_host_key;

struct keyring {
    struct cluster_key key[CLUSTER_KEYRING_MAX]; /* the first key encrypts */
    size_t count;
    /* fingerprints of the configured keys from which this keyring was created */
    char origin[CLUSTER_KEYRING_MAX * CLUSTER_KEY_FINGERPRINT];
    struct list pending_change; /* changes that wait for other members */
};

/* Sets the configured keys.  A keyring in the data directory that was created from the same keys is
 * newer and is used instead. */
void cluster_keyring_init(struct cluster *c, const struct cluster_host_key *key, size_t key_count);
/* Finds the keys that cluster_keyring_init would use. False: the file is damaged, so these are the configured
 * ones. data_path may be NULL. */
bool cluster_keyring_read(const char *data_path, const struct cluster_host_key *key,
                          size_t key_count, struct keyring *out);
void cluster_keyring_deinit(struct cluster *c);
/* Appends the content of the file "keyring". */
void cluster_keyring_format(const struct keyring *k, struct buf *out);
/* Adds the keys of the file to *k; k->origin must be set.  Returns 0, -ESTALE when the file belongs
 * to other configured keys, or -EINVAL when the file is damaged; *k may then contain some keys. */
must_use int cluster_keyring_parse(struct str text, struct keyring *k);
