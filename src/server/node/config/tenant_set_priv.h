/* The tenants of a node: the sections of its files, combined with the records of the cluster.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A record is a JSON object with keys of conf_tenant.def and session/settings.def.  Its values take
 * precedence over those of the section.  A setting that neither has comes from the tenant
 * "default". */
#pragma once

#include "base/map.h"
#include "node/config/conf_priv.h"

#define NODE_TENANT_NAME_MAX 128
#define NODE_TENANT_TEXT_MAX 1024 /* bytes of a text in a record */

struct api_tenant_key;
struct codec_json;

struct node_tenant_record {
    struct str name, json;
    uint64_t version;
};

enum node_tenant_source {
    NODE_TENANT_BUILT_IN,
    NODE_TENANT_UPGRADE,
    NODE_TENANT_FILE,
    NODE_TENANT_CLUSTER
};

struct node_tenant {
    struct node_conf_tenant value;
    struct node_tenant_origin {
        uint8_t source; /* enum node_tenant_source */
        bool is_inherited;
    } origin[2 * NODE_CONF_SETTINGS_MAX]; /* the limits, then the settings */
    uint64_t record_version;              /* 0: it has no record */
    bool is_in_file;
};

struct node_tenant_set {
    struct node_tenant **tenant; /* the first one is "default" */
    size_t count, cap;
    struct map by_name, by_login_name;
    int durability;
    enum format oldest_format; /* the set has the defaults of its version */
    struct buf problems;       /* one line for each value or tenant that was left out */
};

/* The result is valid whatever the records contain: another version may have written them, and the
 * files of the nodes may differ.  durability: as node_conf_durability returns it.  Sorts `record`. */
struct node_tenant_set *node_tenant_set_new(const struct node_conf *files, int durability,
                                            struct node_tenant_record *record,
                                            size_t count) must_use;
struct node_tenant_set *node_tenant_set_free(struct node_tenant_set *set);

/* Gives the settings that nobody has set their session_settings_former_default. */
void node_tenant_set_keep_former_defaults(struct node_tenant_set *set, enum format oldest_format);

/* Building a set takes time for each of its tenants. These two handle a record without that. They return
 * false, and change nothing, if the record may affect other tenants, or if there is any problem. */
bool node_tenant_set_can_take(const struct node_tenant_set *set, const struct node_conf *files,
                              const struct node_tenant_record *record);
bool node_tenant_set_take(struct node_tenant_set *set, const struct node_conf *files,
                          const struct node_tenant_record *record);
/* Removes the i-th tenant, which the files must not have. The last one takes its place. */
void node_tenant_set_remove(struct node_tenant_set *set, size_t i);

/* set may be NULL. */
const struct node_tenant *node_tenant_find(const struct node_tenant_set *set, struct str name);
bool node_tenant_has_same_values(const struct node_tenant *a, const struct node_tenant *b);
/* Describes the i-th key; false after the last. */
bool node_tenant_key_at(const struct node_tenant *t, size_t i, struct api_tenant_key *out);

/* Appends a line with the most similar key, unless the name is a key. */
void node_tenant_key_check(struct str tenant, struct str name, struct buf *problems);
bool node_tenant_is_reset(struct str name, const struct codec_json *value);
