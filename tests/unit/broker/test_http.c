/* Requests to authentication services, their answers, and rules in JSON.
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/http_format.h"

#include "broker/rules.h"
#include "unit/broker/suites.h"
#include "lib/acl.h"

static struct broker_http_format *format_new(const char *format, const char *login,
                                             const char *access, char error[BROKER_HTTP_ERROR_MAX])
{
    return broker_http_format_new(&(struct broker_http_conf){.format = format,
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
                                  struct broker_http_values v)
{
    static char text[1024];
    char error[BROKER_HTTP_ERROR_MAX] = "";
    struct broker_http_format *f = format_new(format, template, template, error);
    ck_assert_msg(f != NULL, "%s", error);
    struct buf url = {0}, body = {0};
    enum broker_http_endpoint endpoint = v.topic.p ? BROKER_HTTP_ACCESS : BROKER_HTTP_LOGIN;
    bool is_valid = broker_http_format_put(f, endpoint, &v, &url, &body);
    snprintf(text, sizeof text, "%.*s%s%.*s", STR_ARG(buf_str(&url)), body.n ? " " : "",
             STR_ARG(buf_str(&body)));
    buf_deinit(&url);
    buf_deinit(&body);
    broker_http_format_free(f);
    return is_valid ? text : NULL;
}

START_TEST(placeholder_values_are_escaped)
{
    struct broker_http_values v = {.username = STR("a\"&b=c\\%é"), .password = STR("1\n2/ 3")};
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
    struct broker_http_values v = {.username = STR("u"),
                                   .clientid = STR("c"),
                                   .topic = STR("a.b/+/#"),
                                   .acc = BROKER_HTTP_SUBSCRIBE};
    ck_assert_str_eq(format_request("emqx", "https://h", v),
                     "https://h {\"username\":\"u\",\"clientid\":\"c\",\"peerhost\":\"\","
                     "\"topic\":\"a.b/+/#\",\"action\":\"subscribe\"}");
    ck_assert_str_eq(format_request("mosquitto", "https://h", v),
                     "https://h {\"username\":\"u\",\"clientid\":\"c\",\"topic\":\"a.b/+/#\","
                     "\"acc\":4}");
    v.acc = BROKER_HTTP_WRITE;
    v.qos = 2;
    v.is_retain = true;
    ck_assert_str_eq(format_request("rabbitmq", "https://h", v),
                     "https://h username=u&vhost=%2F&resource=topic&name=amq.topic&permission="
                     "write&routing_key=a%2Fb.%2A.%23&variable_map.client_id=c");
    ck_assert_str_eq(format_request("emqx", "https://h/?${action}${qos}${retain}${acc}", v),
                     "https://h/?publish2true2");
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
    char error[BROKER_HTTP_ERROR_MAX];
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
        enum broker_http_verdict want;
    } row[] = {
        {"emqx", 200, "{\"result\":\"allow\"}", BROKER_HTTP_YES},
        {"emqx", 200, "{\"result\":\"deny\",\"is_superuser\":7}", BROKER_HTTP_NO},
        {"emqx", 200, "{\"result\":\"ignore\"}", BROKER_HTTP_IGNORE},
        {"emqx", 204, "", BROKER_HTTP_YES},
        {"emqx", 200, "", BROKER_HTTP_ERROR},
        {"emqx", 200, "{\"result\":\"Allow\"}", BROKER_HTTP_ERROR},
        {"emqx", 200, "{\"result\":\"allow\",\"is_superuser\":\"true\"}", BROKER_HTTP_ERROR},
        {"emqx", 200, "{\"result\":\"allow\",\"tenant\":\"\"}", BROKER_HTTP_ERROR},
        {"emqx", 200, "{\"result\":\"allow\",\"expire_at\":-1}", BROKER_HTTP_ERROR},
        {"emqx", 200, "{\"result\":\"allow\",\"acl\":7}", BROKER_HTTP_ERROR},
        {"emqx", 403, "{\"result\":\"allow\"}", BROKER_HTTP_NO},
        {"emqx", 500, "{\"result\":\"allow\"}", BROKER_HTTP_ERROR},
        {"mosquitto", 200, "no", BROKER_HTTP_YES},
        {"mosquitto", 204, "", BROKER_HTTP_ERROR},
        {"mosquitto", 404, "", BROKER_HTTP_NO},
        {"mosquitto-json", 200, "{\"ok\":true}", BROKER_HTTP_YES},
        {"mosquitto-json", 200, "{\"Ok\":false}", BROKER_HTTP_NO},
        {"mosquitto-json", 200, "{\"ok\":\"true\"}", BROKER_HTTP_ERROR},
        {"mosquitto-text", 200, "ok\n", BROKER_HTTP_YES},
        {"mosquitto-text", 200, "okay", BROKER_HTTP_NO},
        {"rabbitmq", 200, "allow", BROKER_HTTP_YES},
        {"rabbitmq", 201, "Allow administrator\r\n", BROKER_HTTP_YES},
        {"rabbitmq", 200, "deny because", BROKER_HTTP_NO},
        {"rabbitmq", 200, "allowed", BROKER_HTTP_ERROR},
        {"rabbitmq", 200, "", BROKER_HTTP_ERROR},
        {"rabbitmq", 302, "allow", BROKER_HTTP_ERROR},
    };
    for (size_t i = 0; i < countof(row); i++) {
        char error[BROKER_HTTP_ERROR_MAX] = "";
        struct broker_http_format *f = format_new(row[i].format, "", "", error);
        struct broker_http_answer a;
        broker_http_answer_read(f, row[i].status, str_of(row[i].text), &a, error);
        ck_assert_msg(a.verdict == row[i].want, "%zu: %d %s", i, a.verdict, error);
        ck_assert((a.verdict == BROKER_HTTP_ERROR) == (error[0] != 0));
        broker_http_answer_deinit(&a);
        broker_http_format_free(f);
    }
}
END_TEST

static bool allows(const struct broker_acl *acl, enum broker_acl_action action, const char *topic)
{
    return acl_allows(acl, STR("u"), STR("c"), action, str_of(topic));
}

static struct broker_acl *rules_parse(const char *text, char error[BROKER_ACL_ERROR_MAX])
{
    struct codec_json *j = codec_json_parse(str_of(text), error);
    struct broker_acl *acl = NULL;
    ck_assert_msg(j != NULL, "%s", error);
    ck_assert_int_eq(broker_rules_read(j, &acl, error), acl != NULL);
    codec_json_free(j);
    return acl;
}

/* The first rule that matches decides, and a deny rule may be about one action. */
START_TEST(emqx_rules_are_applied_in_order)
{
    char error[BROKER_ACL_ERROR_MAX];
    struct broker_acl *acl =
        rules_parse("[{\"permission\":\"deny\",\"action\":\"publish\",\"topic\":\"a/1\"},"
                    "{\"permission\":\"allow\",\"action\":\"all\",\"topic\":\"a/#\"},"
                    "{\"permission\":\"allow\",\"action\":\"subscribe\",\"topic\":\"${username}/"
                    "${clientid}/%c\"},"
                    "{\"permission\":\"deny\",\"action\":\"all\",\"topic\":\"#\"},"
                    "{\"permission\":\"allow\",\"action\":\"all\",\"topic\":\"b\"}]",
                    error);
    ck_assert(!allows(acl, BROKER_ACL_WRITE, "a/1") && allows(acl, BROKER_ACL_READ, "a/1"));
    ck_assert(allows(acl, BROKER_ACL_WRITE, "a/2") && !allows(acl, BROKER_ACL_WRITE, "b"));
    ck_assert(allows(acl, BROKER_ACL_READ, "u/c/c") && !allows(acl, BROKER_ACL_WRITE, "u/c/c"));
    ck_assert_int_eq(broker_acl_covers(acl, STR("u"), STR("c"), STR("a/#")), BROKER_ACL_ALL);
    ck_assert_int_eq(broker_acl_covers(acl, STR("u"), STR("c"), STR("#")), BROKER_ACL_SOME);
    ck_assert_int_eq(broker_acl_covers(acl, STR("u"), STR("c"), STR("b/#")), BROKER_ACL_NONE);
    broker_acl_free(acl);
    acl = rules_parse("{\"pub\":[\"p/%u\"],\"sub\":[\"s\"],\"all\":[\"x\"]}", error);
    ck_assert(allows(acl, BROKER_ACL_WRITE, "p/u") && !allows(acl, BROKER_ACL_READ, "p/u"));
    ck_assert(allows(acl, BROKER_ACL_READ, "s") && !allows(acl, BROKER_ACL_WRITE, "s"));
    ck_assert(allows(acl, BROKER_ACL_READ, "x") && allows(acl, BROKER_ACL_WRITE, "x"));
    broker_acl_free(acl);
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
        "[{\"permission\":\"allow\",\"action\":\"publish\",\"topic\":\"a\",\"qos\":[0]}]",
        "[{\"permission\":\"deny\",\"action\":\"subscribe\",\"topic\":\"eq #\"}]",
        "[{\"permission\":\"allow\",\"action\":\"publish\",\"topic\":\"a\"},\"read a\"]",
    };
    for (size_t i = 0; i < countof(text); i++) {
        char error[BROKER_ACL_ERROR_MAX] = "";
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
    tcase_add_test(t, unknown_rules_are_rejected);
    suite_add_tcase(s, t);
    return s;
}
