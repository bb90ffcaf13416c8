/* The settings of a tenant that apply to a session.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/format.h"
#include "codec/topic.h"

/* A snapshot that does not change once it is shared. */
struct session_settings {
#define X(Name, field, KIND, def, min, max, WHEN, meaning) int64_t field;
#include "session/settings.def"
#undef X
};

enum session_setting_kind {
    SESSION_SETTING_BOOL,
    SESSION_SETTING_NUM,
    SESSION_SETTING_BYTES,
    SESSION_SETTING_SECONDS,
};

/* When a change applies to a connected client. */
enum session_setting_when {
    SESSION_SETTING_LIVE,    /* at once */
    SESSION_SETTING_CONNECT, /* at its next connection */
};

/* One row of the table, for configuration, documentation and the admin API. */
struct session_setting {
    const char *name;
    enum session_setting_kind kind;
    enum session_setting_when when;
    int64_t value_default, value_min, value_max;
    const char *meaning;
    size_t offset; /* of its int64_t in struct session_settings */
};

/* A larger payload fits neither into a command of the stores nor into a request to another node. */
#define SESSION_PAYLOAD_MAX (12 << 20)

#define SESSION_QOS0_COUNT_DEFAULT 1000 /* without SessionInboxSize */

/* The most QoS 0 messages that wait for one client. */
static inline uint32_t session_settings_qos0_count_max(const struct session_settings *s)
{
    if (s->session_inbox_size == 0)
        return SESSION_QOS0_COUNT_DEFAULT;
    return s->session_inbox_size < UINT32_MAX ? (uint32_t)s->session_inbox_size : UINT32_MAX;
}

/* The longest Session Expiry Interval that a client gets. */
uint32_t session_settings_expiry_sec_max(const struct session_settings *s);

/* The expiry of a persistent session whose client cannot ask for one: MQTT 3, and the admin API. */
uint32_t session_settings_default_expiry_sec(const struct session_settings *s);

/* All rows in the order of settings.def. */
const struct session_setting *session_settings_table(size_t *out_count);

/* Returns NULL if there is no such setting. */
const struct session_setting *session_settings_find(struct str name);

/* The largest value that has an effect. The configuration accepts larger ones. */
int64_t session_settings_effective_max(const struct session_setting *row);

/* Lowers every value to session_settings_effective_max. */
void session_settings_clamp(struct session_settings *s);

/* Every setting at its default. */
void session_settings_init(struct session_settings *s);

/* The default of a setting in a cluster that began with this data format, whose clients may rely on
 * the behaviour of that time. */
int64_t session_settings_former_default(const struct session_setting *row,
                                        enum format oldest_format);

/* Returns the settings for a connected client after a change. `at_connect` has the settings at its
 * CONNECT and `now` those of the tenant. Each setting comes from one or the other, depending on
 * session_setting.when. out may be at_connect. */
void session_settings_merge_live(const struct session_settings *at_connect,
                                 const struct session_settings *now, struct session_settings *out);

/* Asserts that every value is within its bounds and no setting contradicts another. */
void session_settings_check(const struct session_settings *s);

/* The name of a setting that contradicts another, such as a minimum above its maximum. NULL:
 * none. */
const char *session_settings_conflict(const struct session_settings *s);

static inline struct codec_topic_limits
session_settings_topic_limits(const struct session_settings *s)
{
    return (struct codec_topic_limits){(uint32_t)s->max_topic_levels,
                                       (uint32_t)s->max_topic_level_length,
                                       (uint32_t)s->max_topic_length};
}
