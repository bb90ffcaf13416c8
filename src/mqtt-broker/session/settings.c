/* The settings of a tenant.  SPDX-License-Identifier: Apache-2.0 */
#include "session/settings.h"

#define DEFAULT_EXPIRY_SEC 2592000 /* 30 days */

static const struct session_setting table[] = {
#define X(Name, field, KIND, def, min, max, WHEN, meaning)                                         \
    {#Name,                                                                                        \
     SESSION_SETTING_##KIND,                                                                       \
     SESSION_SETTING_##WHEN,                                                                       \
     def,                                                                                          \
     min,                                                                                          \
     max,                                                                                          \
     meaning,                                                                                      \
     offsetof(struct session_settings, field)},
#include "session/settings.def"
#undef X
};

const struct session_setting *session_settings_table(size_t *out_count)
{
    *out_count = countof(table);
    return table;
}

const struct session_setting *session_settings_find(struct str name)
{
    for (size_t i = 0; i < countof(table); i++)
        if (str_eq(name, str_of(table[i].name)))
            return &table[i];
    return NULL;
}

struct named_value {
    const char *name;
    int64_t value;
};

static const struct {
    const char *name;
    int64_t value;
    enum format last_format; /* of the versions that had this default */
} former_default[] = {
    {"NoLWTWhenServerShuttingDown", 1, 5},
    {"RefuseConnectWhenUnavailable", 1, 5},
    {"PersistentTopicAlias", 1, 5},
    {"ClientIdSlashInRules", 1, 6},
};

int64_t session_settings_former_default(const struct session_setting *row,
                                        enum format oldest_format)
{
    for (size_t i = 0; i < countof(former_default); i++)
        if (oldest_format <= former_default[i].last_format &&
            str_eq(str_of(row->name), str_of(former_default[i].name)))
            return former_default[i].value;
    return row->value_default;
}

/* Limits of other parts: the stores, the match index and the size of a CONNECT. */
static const struct named_value effective_max[] = {
    {"MaxUserPayloadBytes", SESSION_PAYLOAD_MAX},
    {"MaxTopicLevels", 256},
    {"MaxTopicLength", 65000},
    {"MaxLastWillBytes", 256 << 10},
};

int64_t session_settings_effective_max(const struct session_setting *row)
{
    for (size_t i = 0; i < countof(effective_max); i++)
        if (str_eq(str_of(row->name), str_of(effective_max[i].name)))
            return effective_max[i].value;
    return row->value_max;
}

static int64_t *value_of(struct session_settings *s, const struct session_setting *row)
{
    return (int64_t *)(void *)((char *)s + row->offset);
}

void session_settings_init(struct session_settings *s)
{
    for (size_t i = 0; i < countof(table); i++)
        *value_of(s, &table[i]) = table[i].value_default;
}

void session_settings_clamp(struct session_settings *s)
{
    for (size_t i = 0; i < countof(table); i++) {
        int64_t *v = value_of(s, &table[i]), max = session_settings_effective_max(&table[i]);
        *v = *v > max ? max : *v;
    }
}

uint32_t session_settings_expiry_sec_max(const struct session_settings *s)
{
    return s->max_session_expiry_seconds != 0 ? (uint32_t)s->max_session_expiry_seconds
                                              : UINT32_MAX;
}

uint32_t session_settings_default_expiry_sec(const struct session_settings *s)
{
    if (s->max_session_expiry_seconds != 0)
        return (uint32_t)s->max_session_expiry_seconds;
    return s->min_session_expiry_seconds > DEFAULT_EXPIRY_SEC
               ? (uint32_t)s->min_session_expiry_seconds
               : DEFAULT_EXPIRY_SEC;
}

const char *session_settings_conflict(const struct session_settings *s)
{
    if (s->min_session_expiry_seconds > session_settings_expiry_sec_max(s))
        return "MinSessionExpirySeconds";
    return NULL;
}

/* Takes the LIVE settings from `now` and keeps the CONNECT settings of `at_connect`. */
void session_settings_merge_live(const struct session_settings *at_connect,
                                 const struct session_settings *now, struct session_settings *out)
{
    struct session_settings s = *now;
    for (size_t i = 0; i < countof(table); i++)
        if (table[i].when == SESSION_SETTING_CONNECT)
            *value_of(&s, &table[i]) =
                *(const int64_t *)(const void *)((const char *)at_connect + table[i].offset);
    *out = s;
}

void session_settings_check(const struct session_settings *s)
{
    for (size_t i = 0; i < countof(table); i++) {
        int64_t v = *(const int64_t *)(const void *)((const char *)s + table[i].offset);
        must(v >= table[i].value_min && v <= table[i].value_max);
    }
    must(session_settings_conflict(s) == NULL);
}
