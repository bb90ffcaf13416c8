/* Implements publisher.h.  SPDX-License-Identifier: Apache-2.0 */
#include "definition/publisher.h"

#include "base/text.h"
#include "codec/mqtt.h"
#include "definition/dead_letter.h"

enum field { USER, CLIENT, OPERATOR, TIME, FIELD_COUNT };

static const char *const names[FIELD_COUNT] = {"publisher-user", "publisher-client",
                                               "publisher-operator", "publisher-time"};

/* The case is ignored, as a receiver may turn the properties into headers of HTTP. */
static bool is_unreserved(uint32_t id, struct str name)
{
    for (size_t i = 0; id == CODEC_MQTT_P_USER_PROPERTY && i < FIELD_COUNT; i++)
        if (text_eq_ignoring_case(name, str_of(names[i])))
            return false;
    return true;
}

static void name_put(struct buf *out, enum field field, struct str value)
{
    if (value.n > 0 && value.n <= UINT16_MAX && str_is_utf8(value))
        definition_prop_put_text(out, str_of(names[field]), value);
}

void definition_publisher_put(struct buf *out, struct str props,
                              const struct definition_publisher *p)
{
    codec_mqtt_props_put_selected(out, props, is_unreserved);
    name_put(out, USER, p->user);
    name_put(out, CLIENT, p->client);
    name_put(out, OPERATOR, p->operator_name);
    definition_prop_put_number(out, str_of(names[TIME]), p->time_ms);
}

struct str definition_publisher_user(struct str props)
{
    for (struct str name, value; codec_mqtt_user_next(&props, &name, &value);)
        if (str_eq(name, str_of(names[USER])))
            return value;
    return STR("");
}
