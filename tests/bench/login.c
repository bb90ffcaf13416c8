/* Processor time of logins and access checks.  SPDX-License-Identifier: Apache-2.0 */
#include "bench/bench.h"

#include "auth/acl.h"
#include "auth/jwt.h"
#include "auth/login_cache.h"
#include "base/mem.h"
#include "crypto/password.h"
#include "net/clock.h"
#include "lib/acl.h"
#include "unit/mqtt-broker/auth/token.h"

#define CHECKS 200000
#define LOGINS 5000

/* A user with these rules publishes to topics that are allowed by the last one. */
static void measure_acl(const char *what, int rules)
{
    struct buf text = {0};
    struct auth_acl *acl;
    char error[AUTH_ACL_ERROR_MAX];
    size_t line;
    for (int i = 1; i < rules; i++)
        buf_printf(&text, "pattern read down/%d/%%c/#\n", i);
    buf_printf(&text, "pattern readwrite up/%%c/#\n");
    must(auth_acl_parse_for_client(buf_str(&text), &acl, &line, error) == 0);
    char topic[64];
    int allowed = 0;
    double began = bench_cpu();
    for (int i = 0; i < CHECKS; i++) {
        int n = snprintf(topic, sizeof topic, "up/device-1/sensor/%d", i & 1023);
        allowed += acl_check(acl, STR("ann"), STR("device-1"), AUTH_ACL_WRITE,
                             str_view(topic, (size_t)n)) == AUTH_ACL_YES;
    }
    double took = bench_cpu() - began;
    must(allowed == CHECKS);
    began = bench_cpu();
    for (int i = 0; i < CHECKS; i++)
        allowed += snprintf(topic, sizeof topic, "up/device-1/sensor/%d", i & 1023);
    took -= bench_cpu() - began;
    bench_line(what, took / CHECKS * 1e9, "ns");
    auth_acl_free(acl);
    buf_deinit(&text);
}

static void measure_token(const char *algorithm)
{
    char path[] = "/tmp/bench-login-XXXXXX", what[64], error[AUTH_JWT_ERROR_MAX];
    struct token_key key = token_key_new(algorithm);
    struct buf set = {0};
    buf_printf(&set, "{\"keys\":[");
    token_jwk_put(&key, "one", &set);
    buf_printf(&set, "]}");
    int fd = mkstemp(path);
    must(fd >= 0 && write(fd, set.p, set.n) == (ssize_t)set.n);
    close(fd);
    struct auth_jwt_conf conf = {.keys = path,
                                 .algorithms = "",
                                 .audience = "",
                                 .issuer = "",
                                 .user_claim = "sub",
                                 .client_claim = "",
                                 .tenant_claim = ""};
    struct auth_jwt *jwt = auth_jwt_new(&conf, error);
    must(jwt);
    unlink(path);
    struct str text =
        token_make(&key, "{\"sub\":\"ann\",\"exp\":99999999999,\"acl\":[\"readwrite up/%c/#\"]}");
    double began = bench_cpu();
    for (int i = 0; i < LOGINS; i++) {
        struct auth_jwt_login login = {0};
        must(!auth_jwt_check(jwt, text, STR("device-1"), net_clock_wall(), &login));
        auth_jwt_login_deinit(&login);
    }
    snprintf(what, sizeof what, "login with a token, %s", algorithm);
    bench_line(what, (bench_cpu() - began) / LOGINS * 1e6, "us");
    auth_jwt_free(jwt);
    token_key_free(&key);
    buf_deinit(&set);
}

static void measure_password(void)
{
    struct auth_login_cache *cache = auth_login_cache_new();
    char hash[CRYPTO_PASSWORD_TEXT_MAX];
    double began = bench_cpu();
    for (int i = 0; i < 20; i++)
        must(crypto_password_hash(STR("secret"), 0, 0, hash) == 0);
    bench_line("first login with a password", (bench_cpu() - began) / 20 * 1e6, "us");
    struct auth_login login = auth_login_of(STR("ann"), STR("secret"), str_of(hash));
    auth_login_cache_put(cache, &login);
    began = bench_cpu();
    for (int i = 0; i < CHECKS; i++) {
        login = auth_login_of(STR("ann"), STR("secret"), str_of(hash));
        must(auth_login_cache_find(cache, &login) == AUTH_LOGIN_SAME);
    }
    bench_line("the same login again", (bench_cpu() - began) / CHECKS * 1e6, "us");
    auth_login_cache_free(cache);
}

int main(void)
{
    measure_acl("access check, one rule", 1);
    measure_acl("access check, 10 rules", 10);
    measure_acl("access check, 100 rules", 100);
    measure_password();
    measure_token("HS256");
    measure_token("ES256");
    measure_token("RS256");
    return 0;
}
