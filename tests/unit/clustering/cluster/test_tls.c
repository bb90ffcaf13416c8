/* Links with mutual TLS: which nodes may connect.  SPDX-License-Identifier: Apache-2.0 */
#include "unit/clustering/cluster/nodes.h"

#include <stdio.h>
#include <stdlib.h>

#include "cluster/admin_state.h"
#include "cluster/link_priv.h"
#include "net/tls.h"
#include "unit/cert.h"

static char dir[64];
static struct cluster_identity id[2];

static void make_node_cert(unsigned i, const struct uuid *uuid, const char *ca)
{
    char name[16], text[UUID_TEXT], san[128];
    uuid_format(uuid, text);
    snprintf(name, sizeof name, "node%u", i);
    snprintf(san, sizeof san, "DNS:%s,URI:node:%s", text, text);
    cert_make(dir, name, "bilrost node", san, ca);
}

static struct net_tls *node_tls_new(unsigned i, bool is_server, const char *ca)
{
    char cert[96], key[96], bundle[96], error[NET_TLS_ERROR_MAX];
    struct net_tls *t = NULL;
    snprintf(cert, sizeof cert, "%s/node%u.crt", dir, i);
    snprintf(key, sizeof key, "%s/node%u.key", dir, i);
    snprintf(bundle, sizeof bundle, "%s/%s.crt", dir, ca);
    struct net_tls_conf conf = {.is_server = is_server,
                                .cert_file = cert,
                                .key_file = key,
                                .ca_file = bundle,
                                .verify = NET_TLS_VERIFY_REQUIRED,
                                .version_min = "1.3"};
    int r = net_tls_new(&conf, error, &t);
    ck_assert_msg(r == 0, "%s", error);
    return t;
}

static void setup(void)
{
    nodes_setup();
    snprintf(dir, sizeof dir, "/tmp/bilrost-unit-XXXXXX");
    ck_assert_ptr_nonnull(mkdtemp(dir));
    cert_make(dir, "ca", "Cluster CA", NULL, NULL);
    cert_make(dir, "ca2", "Another CA", NULL, NULL);
    for (unsigned i = 0; i < 2; i++) {
        id[i] =
            (struct cluster_identity){.uuid = {.b = {(uint8_t)(i + 1)}}, .epoch = 1, .lock = -1};
        node[i].identity = &id[i];
        make_node_cert(i, &id[i].uuid, "ca");
    }
}

static void enable_tls(unsigned i, const char *ca)
{
    node[i].tls_server = node_tls_new(i, true, ca);
    node[i].tls_client = node_tls_new(i, false, ca);
}

static void teardown(void)
{
    char cmd[96];
    nodes_teardown();
    for (unsigned i = 0; i < 2; i++) {
        net_tls_unref(node[i].tls_server);
        net_tls_unref(node[i].tls_client);
    }
    snprintf(cmd, sizeof cmd, "rm -r %s", dir);
    ck_assert_int_eq(system(cmd), 0);
}

static void start_both_nodes(void)
{
    nodes_start(&node[0], "test", &nodes_key_a);
    nodes_set_seed(&node[1], &node[0]);
    nodes_start(&node[1], "test", &nodes_key_a);
    ck_assert(nodes_run_until(nodes_agree, 5));
}

static int call(unsigned from, unsigned to)
{
    return nodes_call(&node[from], &id[to].uuid);
}

START_TEST(test_nodes_connect_with_mutual_tls)
{
    enable_tls(0, "ca");
    enable_tls(1, "ca");
    start_both_nodes();
    ck_assert_int_eq(call(0, 1), 0);
    ck_assert_int_eq(call(1, 0), 0);
    struct cluster_link_stats st = cluster_view_link(cluster_view(node[0].c, 0))->stats;
    ck_assert_uint_eq(st.connects_failed, 0);
}
END_TEST

START_TEST(test_another_ca_is_refused)
{
    make_node_cert(1, &id[1].uuid, "ca2");
    enable_tls(0, "ca");
    enable_tls(1, "ca2");
    start_both_nodes();
    ck_assert_int_eq(call(0, 1), CLUSTER_LINK_E_UNREACHABLE);
    ck_assert_int_eq(call(1, 0), CLUSTER_LINK_E_UNREACHABLE);
    ck_assert(nodes_logged(&node[0], "cluster.link.failed"));
    ck_assert(nodes_logged(&node[0], "certificate"));
}
END_TEST

/* A valid certificate of the right CA, but of another node. */
START_TEST(test_another_nodes_certificate_is_refused)
{
    const struct uuid other = {.b = {7}};
    make_node_cert(1, &other, "ca");
    enable_tls(0, "ca");
    enable_tls(1, "ca");
    start_both_nodes();
    ck_assert_int_eq(call(0, 1), CLUSTER_LINK_E_UNREACHABLE); /* the dialling node detects it */
    ck_assert_int_eq(call(1, 0), CLUSTER_LINK_E_UNREACHABLE); /* the dialled node detects it */
    ck_assert(nodes_logged(&node[0], "the certificate belongs to another node"));
}
END_TEST

/* The right name, but no "node:" URI: a certificate for another purpose. */
START_TEST(test_server_certificate_is_refused)
{
    char text[UUID_TEXT], san[64];
    uuid_format(&id[1].uuid, text);
    snprintf(san, sizeof san, "DNS:%s", text);
    cert_make(dir, "node1", "a web server", san, "ca");
    enable_tls(0, "ca");
    enable_tls(1, "ca");
    start_both_nodes();
    ck_assert_int_eq(call(0, 1), CLUSTER_LINK_E_UNREACHABLE);
    ck_assert_int_eq(call(1, 0), CLUSTER_LINK_E_UNREACHABLE);
}
END_TEST

/* Node 1 has a certificate from a file. */
START_TEST(test_node_issues_its_own_certificate)
{
    char cert[96], key[96], text[UUID_TEXT], names[128], error[NET_TLS_ERROR_MAX];
    struct net_tls *refused;
    uuid_format(&id[0].uuid, text);
    snprintf(names, sizeof names, "URI:node:%s,DNS:%s", text, text);
    snprintf(cert, sizeof cert, "%s/ca.crt", dir);
    snprintf(key, sizeof key, "%s/ca.key", dir);
    struct net_tls_conf conf = {.cert_file = cert,
                                .key_file = key,
                                .issued_names = names,
                                .ca_file = cert,
                                .verify = NET_TLS_VERIFY_REQUIRED};
    ck_assert_int_eq(net_tls_new(&conf, error, &node[0].tls_client), 0);
    conf.is_server = true;
    ck_assert_int_eq(net_tls_new(&conf, error, &node[0].tls_server), 0);
    enable_tls(1, "ca");
    start_both_nodes();
    ck_assert_int_eq(call(0, 1), 0);
    ck_assert_int_eq(call(1, 0), 0);

    snprintf(key, sizeof key, "%s/node1.key", dir);
    ck_assert_int_ne(net_tls_new(&conf, error, &refused), 0);
    ck_assert_ptr_nonnull(strstr(error, "does not belong to the certificate"));
    snprintf(cert, sizeof cert, "%s/node1.crt", dir);
    ck_assert_int_ne(net_tls_new(&conf, error, &refused), 0);
    ck_assert_ptr_nonnull(strstr(error, "is not the certificate of a CA"));
}
END_TEST

START_TEST(test_plain_and_tls_nodes_refuse_each_other)
{
    enable_tls(0, "ca");
    start_both_nodes();
    ck_assert_int_ne(call(0, 1), 0);
    ck_assert_int_ne(call(1, 0), 0);
}
END_TEST

static void reload_tls(unsigned i)
{
    char error[NET_TLS_ERROR_MAX];
    ck_assert_int_eq(net_tls_reload_prepare(node[i].tls_server, error), 0);
    net_tls_reload_finish(node[i].tls_server, /*is_applied=*/true);
    ck_assert_int_eq(net_tls_reload_prepare(node[i].tls_client, error), 0);
    net_tls_reload_finish(node[i].tls_client, /*is_applied=*/true);
}

/* Forces new connections between the nodes. */
static void restart_node_0(void)
{
    node[0].port = cluster_port(node[0].c);
    nodes_stop(&node[0]);
    id[0].epoch++;
    nodes_set_seed(&node[0], &node[1]);
    nodes_start(&node[0], "test", &nodes_key_a);
    ck_assert(nodes_run_until(nodes_agree, 5));
    nodes_run(0.2);
}

START_TEST(test_certificate_is_reloaded)
{
    const struct uuid other = {.b = {7}};
    enable_tls(0, "ca");
    enable_tls(1, "ca");
    start_both_nodes();
    ck_assert_int_eq(call(0, 1), 0);
    make_node_cert(1, &other, "ca");
    reload_tls(1);
    ck_assert_int_eq(call(0, 1), 0); /* open connections stay open */
    restart_node_0();
    ck_assert_int_ne(call(0, 1), 0); /* a new connection uses the reloaded certificate */
    make_node_cert(1, &id[1].uuid, "ca");
    reload_tls(1);
    restart_node_0();
    ck_assert_int_eq(call(0, 1), 0);
    ck_assert_int_eq(call(1, 0), 0);
}
END_TEST

static bool revoked_everywhere(void)
{
    for (unsigned i = 0; i < 2; i++)
        if (!cluster_is_revoked(cluster_view(node[i].c, 0), &id[1].uuid))
            return false;
    return true;
}

static bool revoked_nowhere(void)
{
    for (unsigned i = 0; i < 2; i++)
        if (cluster_is_revoked(cluster_view(node[i].c, 0), &id[1].uuid))
            return false;
    return true;
}

/* The links of a revoked node are closed, no new one is opened in either direction, and the node
 * logs the reason. It may connect again when the revocation is removed. */
START_TEST(test_revoked_node_is_disconnected)
{
    enable_tls(0, "ca");
    enable_tls(1, "ca");
    start_both_nodes();
    ck_assert_int_eq(call(0, 1), 0);
    ck_assert_int_eq(call(1, 0), 0);
    cluster_revoked_put(cluster_view(node[0].c, 0), &id[1].uuid, true);
    ck_assert(nodes_run_until(revoked_everywhere, 5));
    ck_assert_int_ne(call(0, 1), 0);
    ck_assert_int_ne(call(1, 0), 0);
    ck_assert(nodes_logged(&node[1], "cluster.node.revoked"));
    restart_node_0();
    ck_assert(nodes_run_until(revoked_everywhere, 5));
    ck_assert_int_ne(call(0, 1), 0);
    ck_assert_int_ne(call(1, 0), 0);
    cluster_revoked_put(cluster_view(node[0].c, 0), &id[1].uuid, false);
    ck_assert(nodes_run_until(revoked_nowhere, 5));
    restart_node_0();
    ck_assert(nodes_run_until(revoked_nowhere, 5));
    ck_assert_int_eq(call(0, 1), 0);
}
END_TEST

Suite *suite_tls(void);

Suite *suite_tls(void)
{
    Suite *s = suite_create("tls");
    TCase *t = tcase_create("tls");
    tcase_set_timeout(t, TEST_PATIENCE(60));
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, test_nodes_connect_with_mutual_tls);
    tcase_add_test(t, test_another_ca_is_refused);
    tcase_add_test(t, test_another_nodes_certificate_is_refused);
    tcase_add_test(t, test_server_certificate_is_refused);
    tcase_add_test(t, test_node_issues_its_own_certificate);
    tcase_add_test(t, test_plain_and_tls_nodes_refuse_each_other);
    tcase_add_test(t, test_certificate_is_reloaded);
    tcase_add_test(t, test_revoked_node_is_disconnected);
    suite_add_tcase(s, t);
    return s;
}
