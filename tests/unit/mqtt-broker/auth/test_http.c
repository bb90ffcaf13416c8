/* Requests to authentication services, their answers, and rules in JSON.
 * SPDX-License-Identifier: Apache-2.0 */
#include "auth/http_format.h"

#include "auth/rules.h"
#include "lib/acl.h"
#include "unit/unit.h"

static struct auth_http_format *format_new(const char *format, const char *login,
                                           const char *access, char error[AUTH_HTTP_ERROR_MAX])
{
    return auth_http_format_new(&(struct auth_http_conf){.format = format,
                                                         .endpoint = {login, "", access},
                                                         .header_file = "",
                                                         .ca_file = "",
                                                         .cert_file = "",
                                                         .key_file = ""},
                                error);
}

/* Returns the request for these values as "URL BODY", or NULL if a value cannot be encoded. It is
 * an access request if v has a topic, otherwise a login request. */
static const char *format_request(const char *format, const char *template,
                                  struct auth_http_values v)
{
    static char text[1024];
    char error[AUTH_HTTP_ERROR_MAX] = "";
    struct auth_http_format *f = format_new(format, template, template, error);
    ck_assert_msg(f != NULL, "%s", error);
    struct buf url = {0}, body = {0};
    enum auth_http_endpoint endpoint = v.topic.p ? AUTH_HTTP_ACCESS : AUTH_HTTP_LOGIN;
    bool is_valid = !auth_http_format_put(f, endpoint, &v, &url, &body);
    snprintf(text, sizeof text, "%.*s%s%.*s", STR_ARG(buf_str(&url)), body.n ? " " : "",
             STR_ARG(buf_str(&body)));
    buf_deinit(&url);
    buf_deinit(&body);
    auth_http_format_free(f);
    return is_valid ? text : NULL;
}

START_TEST(placeholder_values_are_escaped)
{
    struct auth_http_values v = {.username = STR("a\"&b=c\\%é"), .password = STR("1\n2/ 3")};
    ck_assert_str_eq(format_request("emqx", "http://h/?u=${username}", v),
                     "http://h/?u=a%22%26b%3Dc%5C%25%C3%A9");
    ck_assert_str_eq(format_request("emqx", "http://h/ u=${username}&p=${password}", v),
                     "http://h/ u=a%22%26b%3Dc%5C%25%C3%A9&p=1%0A2%2F%203");
    ck_assert_str_eq(
        format_request("emqx", "http://h/ {\"u\":\"${username}\",\"p\":\"${password}\"}", v),
        "http://h/ {\"u\":\"a\\\"&b=c\\\\%é\",\"p\":\"1\\u000a2/ 3\"}");
    v.username = STR("${password}");
    ck_assert_str_eq(format_request("emqx", "http://h/ {\"u\":\"${username}\"}", v),
                     "http://h/ {\"u\":\"${password}\"}");
    v.username = STR("\xff");
    ck_assert_ptr_null(format_request("emqx", "http://h/ {\"u\":\"${username}\"}", v));
    ck_assert_str_eq(format_request("emqx", "http://h/ u=${username}", v), "http://h/ u=%FF");
}
END_TEST

START_TEST(access_requests_of_each_format)
{
    struct auth_http_values v = {.username = STR("u"),
                                 .clientid = STR("c"),
                                 .topic = STR("a.b/+/#"),
                                 .acc = AUTH_HTTP_SUBSCRIBE};
    ck_assert_str_eq(format_request("emqx", "https://h", v),
                     "https://h {\"username\":\"u\",\"clientid\":\"c\",\"peerhost\":\"\","
                     "\"topic\":\"a.b/+/#\",\"action\":\"subscribe\"}");
    ck_assert_str_eq(format_request("mosquitto", "https://h", v),
                     "https://h {\"username\":\"u\",\"clientid\":\"c\",\"topic\":\"a.b/+/#\","
                     "\"acc\":4}");
    v.acc = AUTH_HTTP_WRITE;
    v.qos = 2;
    v.is_retain = true;
    ck_assert_str_eq(format_request("rabbitmq", "https://h", v),
                     "https://h username=u&vhost=%2F&resource=topic&name=amq.topic&permission="
                     "write&tags=&routing_key=a.b.%2A.%23&variable_map.client_id=c"
                     "&variable_map.username=u&variable_map.vhost=%2F");
    ck_assert_str_eq(format_request("emqx", "https://h/?${action}${qos}${retain}${acc}", v),
                     "https://h/?publish2true2");
}
END_TEST

START_TEST(values_cannot_change_the_path)
{
    static const char *const refused[] = {"..", ".", "", "../a", "a/..", "a/./b", "..\\a"};
    for (size_t i = 0; i < countof(refused); i++) {
        struct auth_http_values v = {.username = str_of(refused[i])};
        ck_assert_msg(!format_request("emqx", "http://h/u/${username}/x", v), "%s", refused[i]);
        ck_assert_msg(!format_request("emqx", "http://h/u/${username}?a=b", v), "%s", refused[i]);
        ck_assert_ptr_nonnull(format_request("emqx", "http://h/u?name=/${username}", v));
    }
    struct auth_http_values v = {.username = STR("a..b/...")};
    ck_assert_str_eq(format_request("emqx", "http://h/./${username}/", v),
                     "http://h/./a..b%2F.../");
    ck_assert_ptr_null(format_request("emqx", "http://h/${password}.${clientid}", v));
}
END_TEST

START_TEST(mosquitto_services_are_not_asked_about_names_with_topic_syntax)
{
    static const struct str name[] = {STR("+"), STR("a#"), STR("a/b")};
    for (size_t i = 0; i < 2 * countof(name); i++) {
        struct auth_http_values v = {.username = STR("u"), .clientid = STR("c")};
        *(i % 2 ? &v.username : &v.clientid) = name[i / 2];
        ck_assert_ptr_nonnull(format_request("mosquitto", "http://h", v));
        v.topic = STR("t");
        ck_assert_ptr_null(format_request("mosquitto", "http://h", v));
        ck_assert_ptr_null(format_request("mosquitto-json", "http://h", v));
        ck_assert_ptr_nonnull(format_request("emqx", "http://h", v));
    }
}
END_TEST

START_TEST(invalid_request_templates_are_rejected)
{
    static const char *const url_and_error[][2] = {
        {"ftp://h/", "auth.http_login must begin with https:// or http://"},
        {"https://", "auth.http_login must have the name of a host, without user and placeholders"},
        {"https://${username}.org/",
         "auth.http_login must have the name of a host, without user and placeholders"},
        {"https://u:p@h/",
         "auth.http_login must have the name of a host, without user and placeholders"},
        {"https://h/ ${user}", "auth.http_login has \"${user}\", which is no known placeholder"},
    };
    char error[AUTH_HTTP_ERROR_MAX];
    for (size_t i = 0; i < countof(url_and_error); i++) {
        ck_assert_ptr_null(format_new("emqx", url_and_error[i][0], "", error));
        ck_assert_str_eq(error, url_and_error[i][1]);
    }
}
END_TEST

/* An error status never allows anything, whatever the body says. */
START_TEST(only_a_valid_answer_allows)
{
    static const struct {
        const char *format;
        int status;
        const char *text;
        enum auth_http_verdict want;
    } row[] = {
        {"emqx", 200, "{\"result\":\"allow\"}", AUTH_HTTP_YES},
        {"emqx", 200, "{\"result\":\"deny\",\"is_superuser\":7}", AUTH_HTTP_NO},
        {"emqx", 200, "{\"result\":\"ignore\"}", AUTH_HTTP_IGNORE},
        {"emqx", 204, "", AUTH_HTTP_YES},
        {"emqx", 200, "", AUTH_HTTP_ERROR},
        {"emqx", 200, "{\"result\":\"Allow\"}", AUTH_HTTP_ERROR},
        {"emqx", 200, "{\"result\":\"allow\",\"tenant\":null,\"acl\":null,\"expire_at\":null}",
         AUTH_HTTP_YES},
        {"emqx", 200, "a=1&result=%61llow\n", AUTH_HTTP_YES},
        {"emqx", 200, "result=deny", AUTH_HTTP_NO},
        {"emqx", 200, "result=deny&result=allow", AUTH_HTTP_ERROR},
        {"emqx", 200, "<a href=x&result=allow&y>", AUTH_HTTP_ERROR},
        {"emqx", 405, "", AUTH_HTTP_ERROR},
        {"emqx", 408, "", AUTH_HTTP_ERROR},
        {"rabbitmq", 429, "deny", AUTH_HTTP_ERROR},
        {"mosquitto-json", 201, "{\"OK\":true}", AUTH_HTTP_YES},
        {"emqx", 200, "{\"result\":\"allow\",\"expire_at\":-1}", AUTH_HTTP_ERROR},
        {"emqx", 200, "{\"result\":\"allow\",\"acl\":7}", AUTH_HTTP_ERROR},
        {"emqx", 403, "{\"result\":\"allow\"}", AUTH_HTTP_NO},
        {"emqx", 500, "{\"result\":\"allow\"}", AUTH_HTTP_ERROR},
        {"mosquitto", 200, "no", AUTH_HTTP_YES},
        {"mosquitto", 204, "", AUTH_HTTP_YES},
        {"mosquitto", 404, "", AUTH_HTTP_ERROR},
        {"mosquitto-json", 200, "{\"ok\":true}", AUTH_HTTP_YES},
        {"mosquitto-json", 200, "{\"Ok\":false}", AUTH_HTTP_NO},
        {"mosquitto-json", 200, "{\"ok\":\"true\"}", AUTH_HTTP_ERROR},
        {"mosquitto-text", 200, "ok\n", AUTH_HTTP_YES},
        {"mosquitto-text", 200, "okay", AUTH_HTTP_NO},
        {"rabbitmq", 200, "allow", AUTH_HTTP_YES},
        {"rabbitmq", 201, "Allow administrator\r\n", AUTH_HTTP_YES},
        {"rabbitmq", 200, "deny because", AUTH_HTTP_NO},
        {"rabbitmq", 200, "allowed", AUTH_HTTP_ERROR},
        {"rabbitmq", 200, "", AUTH_HTTP_ERROR},
        {"rabbitmq", 302, "allow", AUTH_HTTP_ERROR},
    };
    for (size_t i = 0; i < countof(row); i++) {
        char error[AUTH_HTTP_ERROR_MAX] = "";
        struct auth_http_format *f = format_new(row[i].format, "", "", error);
        struct auth_http_answer a;
        auth_http_answer_read(f, row[i].status, str_of(row[i].text), STR(""), &a, error);
        ck_assert_msg(a.verdict == row[i].want, "%zu: %d %s", i, a.verdict, error);
        ck_assert((a.verdict == AUTH_HTTP_ERROR) == (error[0] != 0));
        auth_http_answer_deinit(&a);
        auth_http_format_free(f);
    }
}
END_TEST

START_TEST(superuser_is_read_as_emqx_does)
{
    static const char *const value[] = {"true",  "1",         "\"1\"", "\"true\"", "false", "0",
                                        "\"0\"", "\"false\"", "null",  "\"yes\"",  "-1",    "[1]"};
    char error[AUTH_HTTP_ERROR_MAX], text[64];
    struct auth_http_format *f = format_new("emqx", "", "", error);
    for (size_t i = 0; i < countof(value); i++) {
        struct auth_http_answer a;
        snprintf(text, sizeof text, "{\"result\":\"allow\",\"is_superuser\":%s}", value[i]);
        auth_http_answer_read(f, 200, str_of(text), STR(""), &a, error);
        ck_assert_msg(a.verdict == AUTH_HTTP_YES && a.is_superuser == (i < 4), "%s", text);
        auth_http_answer_deinit(&a);
    }
    auth_http_format_free(f);
}
END_TEST

static bool allows(const struct auth_acl *acl, enum auth_acl_action action, const char *topic)
{
    return acl_allows(acl, STR("u"), STR("c"), action, str_of(topic));
}

static struct auth_acl *rules_parse(const char *text, char error[AUTH_ACL_ERROR_MAX])
{
    struct codec_json *j = codec_json_parse(str_of(text), error);
    struct auth_acl *acl = NULL;
    ck_assert_msg(j != NULL, "%s", error);
    struct codec_json *attributes =
        codec_json_parse(STR("{\"site\":\"7\",\"any\":\"+\",\"who\":\"%u\"}"), error);
    struct auth_rules_values values = {attributes, STR("cn")};
    bool is_valid = auth_rules_read(j, &values, &acl, error);
    ck_assert_int_eq(is_valid, acl != NULL);
    codec_json_free(attributes);
    codec_json_free(j);
    return acl;
}

/* The first rule that matches decides, and a deny rule may be about one action. */
START_TEST(emqx_rules_are_applied_in_order)
{
    char error[AUTH_ACL_ERROR_MAX];
    struct auth_acl *acl =
        rules_parse("[{\"permission\":\"deny\",\"action\":\"publish\",\"topic\":\"a/1\"},"
                    "{\"permission\":\"allow\",\"action\":\"all\",\"topic\":\"a/#\"},"
                    "{\"permission\":\"allow\",\"action\":\"subscribe\",\"topic\":\"${username}/"
                    "${clientid}/%c\"},"
                    "{\"permission\":\"deny\",\"action\":\"all\",\"topic\":\"#\"},"
                    "{\"permission\":\"allow\",\"action\":\"all\",\"topic\":\"b\"}]",
                    error);
    ck_assert(!allows(acl, AUTH_ACL_WRITE, "a/1") && allows(acl, AUTH_ACL_READ, "a/1"));
    ck_assert(allows(acl, AUTH_ACL_WRITE, "a/2") && !allows(acl, AUTH_ACL_WRITE, "b"));
    ck_assert(allows(acl, AUTH_ACL_READ, "u/c/c") && !allows(acl, AUTH_ACL_WRITE, "u/c/c"));
    ck_assert_int_eq(auth_acl_covers(acl, STR("u"), STR("c"), STR("a/#")), AUTH_ACL_ALL);
    ck_assert_int_eq(auth_acl_covers(acl, STR("u"), STR("c"), STR("#")), AUTH_ACL_SOME);
    ck_assert_int_eq(auth_acl_covers(acl, STR("u"), STR("c"), STR("b/#")), AUTH_ACL_NONE);
    auth_acl_free(acl);
    acl = rules_parse("{\"pub\":[\"p/%u\"],\"sub\":[\"s\"],\"all\":[\"x\"]}", error);
    ck_assert(allows(acl, AUTH_ACL_WRITE, "p/u") && !allows(acl, AUTH_ACL_READ, "p/u"));
    ck_assert(allows(acl, AUTH_ACL_READ, "s") && !allows(acl, AUTH_ACL_WRITE, "s"));
    ck_assert(allows(acl, AUTH_ACL_READ, "x") && allows(acl, AUTH_ACL_WRITE, "x"));
    auth_acl_free(acl);
}
END_TEST

#define RULE(permission, action, topic, more)                                                      \
    "{\"permission\":\"" permission "\",\"action\":\"" action "\",\"topic\":\"" topic "\"" more "}"
#define ALLOW(topic, more) "[" RULE("allow", "all", topic, more) "]"
#define DENY(topic, more)                                                                          \
    "[" RULE("deny", "all", topic, more) "," RULE("allow", "all", "#",                             \
                                                  "") "," RULE("allow", "all", "$x/#", "") "]"

START_TEST(emqx_rules_allow_no_more_than_they_say)
{
    static const struct {
        const char *rules, *topic;
        uint8_t qos;
        bool is_retain, may_publish, may_subscribe;
    } row[] = {
        {ALLOW("eq t/#", ""), "t/a", 0, false, false, false},
        {ALLOW("eq t/#", ""), "t/#", 0, false, false, true},
        {ALLOW("eq t/%u", ""), "t/u", 0, false, false, false},
        {ALLOW("eq t/${username}", ""), "t/${username}", 0, false, true, true},
        {DENY("eq t/#", ""), "t/a", 0, false, true, true},
        {"{\"pub\":[\"eq t/a\",\"eq u/#\"],\"sub\":null}", "t/a", 0, false, true, false},
        {"{\"all\":[\"eq u/#\"]}", "u/a", 0, false, false, false},
        {ALLOW("t", ",\"qos\":[0,\"1\"]"), "t", 1, false, true, true},
        {ALLOW("t", ",\"qos\":\"0,1\""), "t", 2, false, false, false},
        {DENY("t", ",\"qos\":2"), "t", 2, false, false, false},
        {DENY("t", ",\"qos\":2"), "t", 1, false, true, true},
        {ALLOW("t", ",\"retain\":false"), "t", 0, true, false, true},
        {DENY("t", ",\"retain\":1"), "t", 0, false, true, false},
        {ALLOW("t", ",\"id\":7,\"qos\":null,\"zone\":null"), "t", 2, true, true, true},
        {ALLOW("t", ",\"ipaddr\":\"10.0.0.0/8\""), "t", 0, false, false, false},
        {DENY("t", ",\"ipaddr\":\"10.0.0.0/8\""), "t", 0, false, false, false},
        {ALLOW("${client_attrs.site}/${cert_common_name}", ""), "7/cn", 0, false, true, true},
        {ALLOW("t/${client_attrs.any}", ""), "t/a", 0, false, false, false},
        {ALLOW("t/${client_attrs.who}", ""), "t/u", 0, false, false, false},
        {ALLOW("t/${zone}", ""), "t/${zone}", 0, false, false, false},
        {DENY("t/${client_attrs.site}", ""), "t/7", 0, false, false, false},
        {DENY("t/${client_attrs.site}", ""), "t/8", 0, false, true, true},
        {DENY("t/x${zone}/c", ""), "t/a/b/c", 0, false, false, false},
        {DENY("t/${zone", ""), "u", 0, false, true, true},
        {DENY("${zone}/c", ""), "$x/c", 0, false, false, false},
        {"[{\"permission\":\"allow\",\"action\":\"pub\",\"topics\":[\"a\",\"b\"]}]", "b", 0, false,
         true, false},
    };
    for (size_t i = 0; i < countof(row); i++) {
        char error[AUTH_ACL_ERROR_MAX];
        struct auth_acl *acl = rules_parse(row[i].rules, error);
        struct auth_acl_query q = {.user = STR("u"),
                                   .client_id = STR("c"),
                                   .topic = str_of(row[i].topic),
                                   .action = AUTH_ACL_WRITE,
                                   .qos = row[i].qos,
                                   .is_retain = row[i].is_retain};
        ck_assert_msg(acl != NULL, "%zu: %s", i, error);
        ck_assert_msg((auth_acl_decide(acl, &q) == AUTH_ACL_YES) == row[i].may_publish, "%zu", i);
        ck_assert_msg((auth_acl_coverage(acl, &q).cover == AUTH_ACL_ALL) == row[i].may_subscribe,
                      "%zu", i);
        auth_acl_free(acl);
    }
}
END_TEST

/* The messages of an allowed subscription must pass the check of each message. */
START_TEST(conditions_of_subscriptions_do_not_withhold_messages)
{
    static const char *const text[] = {ALLOW("eq t/#", ""), ALLOW("t/#", ",\"qos\":2"),
                                       DENY("eq #", ""), DENY("t/#", ",\"qos\":[0,1]")};
    for (size_t i = 0; i < countof(text); i++) {
        char error[AUTH_ACL_ERROR_MAX];
        struct auth_acl *acl = rules_parse(text[i], error);
        ck_assert_msg(allows(acl, AUTH_ACL_READ, "t/a"), "%s", text[i]);
        ck_assert_int_ne(auth_acl_covers(acl, STR("u"), STR("c"), STR("#")), AUTH_ACL_ALL);
        auth_acl_free(acl);
    }
}
END_TEST

START_TEST(unknown_rules_are_rejected)
{
    static const char *const text[] = {
        "7",
        "{\"put\":[]}",
        "{\"pub\":\"a\"}",
        "{\"pub\":[7]}",
        "[7]",
        "[\"read a\",{}]",
        "[{\"permission\":\"allow\",\"action\":\"publish\"}]",
        "[{\"permission\":\"yes\",\"action\":\"publish\",\"topic\":\"a\"}]",
        "[{\"permission\":\"allow\",\"action\":\"publish\",\"topic\":\"a/#/b\"}]",
        ALLOW("a", ",\"qos\":[3]"),
        ALLOW("a", ",\"qos\":0.5"),
        ALLOW("a", ",\"retain\":2"),
        ALLOW("eq ", ""),
        ALLOW("", ""),
        "[{\"permission\":\"allow\",\"action\":\"publish\",\"topic\":\"a\"},\"read a\"]",
    };
    for (size_t i = 0; i < countof(text); i++) {
        char error[AUTH_ACL_ERROR_MAX] = "";
        ck_assert_msg(rules_parse(text[i], error) == NULL, "%s", text[i]);
        ck_assert_msg(error[0], "%s", text[i]);
    }
}
END_TEST

Suite *suite_http(void)
{
    Suite *s = suite_create("http");
    TCase *t = tcase_create("http");
    tcase_add_test(t, placeholder_values_are_escaped);
    tcase_add_test(t, access_requests_of_each_format);
    tcase_add_test(t, invalid_request_templates_are_rejected);
    tcase_add_test(t, only_a_valid_answer_allows);
    tcase_add_test(t, emqx_rules_are_applied_in_order);
    tcase_add_test(t, values_cannot_change_the_path);
    tcase_add_test(t, mosquitto_services_are_not_asked_about_names_with_topic_syntax);
    tcase_add_test(t, superuser_is_read_as_emqx_does);
    tcase_add_test(t, emqx_rules_allow_no_more_than_they_say);
    tcase_add_test(t, conditions_of_subscriptions_do_not_withhold_messages);
    tcase_add_test(t, unknown_rules_are_rejected);
    suite_add_tcase(s, t);
    return s;
}
