/* Invalid records of the module cluster: headers and hellos of links, metadata of members, traffic
 * rules and groups, key commands, and its files (shared rows, keyring, addresses of peers).
 * SPDX-License-Identifier: Apache-2.0
 *
 * Input: a byte that chooses the decoder, then what it reads. A decoded record is encoded again and
 * must then decode to the same. */
#include "base/crc.h"
#include "cluster/cluster_priv.h"
#include "cluster/record_priv.h"

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n);

static void check_link_head(struct str s)
{
    struct link_head h, again;
    struct buf b = {0};
    if (s.n >= LINK_HEAD_LEN) {
        cluster_record_head_get((const uint8_t *)s.p, &h);
        cluster_record_head_put(&b, &h, s.n - LINK_HEAD_LEN);
        must(b.n == LINK_HEAD_LEN);
        cluster_record_head_get(b.p, &again);
        must(again.len == s.n - LINK_HEAD_LEN && again.id == h.id && again.service == h.service);
        must(again.type == h.type && again.shard == h.shard && again.timeout_ms == h.timeout_ms);
    }
    buf_deinit(&b);
}

static void check_hello(struct str s)
{
    struct cluster_hello h, again;
    struct buf b = {0};
    if (cluster_record_hello_get(s, &h)) {
        cluster_record_hello_put(&b, LINK_FRAME_HELLO, &h);
        must(cluster_record_hello_get(buf_str(&b), &again));
        must(memcmp(&h, &again, sizeof h) == 0);
    }
    buf_deinit(&b);
}

static void check_meta(struct str s)
{
    struct meta m, again;
    struct buf b = {0};
    struct net_address a;
    struct gossip_addr g;
    cluster_meta_get(s, &m);
    must(m.api.p != NULL && m.release.p != NULL && m.loops <= UINT16_MAX);
    cluster_meta_put(&b, &m);
    cluster_meta_get(buf_str(&b), &again);
    must(m.loops == again.loops && m.pid == again.pid && str_eq(m.api, again.api) &&
         str_eq(m.release, again.release) && memcmp(m.rpc.ip, again.rpc.ip, sizeof m.rpc.ip) == 0);
    cluster_addr_to_net(&m.rpc, &a);
    cluster_addr_from_net(&a, &g);
    must(memcmp(g.ip, m.rpc.ip, sizeof g.ip) == 0 && g.port == m.rpc.port);
    buf_deinit(&b);
}

static void check_traffic_rule(struct str s)
{
    struct cluster_traffic_rule r, again;
    struct str group[CLUSTER_TRAFFIC_GROUPS_MAX], twice[CLUSTER_TRAFFIC_GROUPS_MAX];
    struct buf b = {0};
    if (cluster_record_rule_get(s, &r)) {
        cluster_record_rule_put(&b, &r);
        must(cluster_record_rule_get(buf_str(&b), &again) && again.share_count == r.share_count);
        for (size_t i = 0; i < r.share_count; i++)
            must(str_eq(r.share[i].group, again.share[i].group) &&
                 r.share[i].weight == again.share[i].weight &&
                 r.share[i].weight <= CLUSTER_TRAFFIC_WEIGHT_MAX);
    }
    b.n = 0;
    size_t count = cluster_record_groups_get(s, group);
    cluster_record_groups_put(&b, group, count);
    must(cluster_record_groups_get(buf_str(&b), twice) == count);
    for (size_t i = 0; i < count; i++)
        must(str_eq(group[i], twice[i]));
    buf_deinit(&b);
}

static void check_keyring_request(struct str s)
{
    struct cluster_keyring_request request, again;
    struct buf b = {0};
    if (cluster_record_keyring_request_get(s, &request)) {
        must(request.op != CLUSTER_KEYRING_ADD || request.key.n == CLUSTER_KEY_LEN);
        cluster_record_keyring_request_put(&b, &request);
        must(cluster_record_keyring_request_get(buf_str(&b), &again));
        must(request.op == again.op && request.epoch == again.epoch &&
             str_eq(request.key, again.key) && str_eq(request.fingerprint, again.fingerprint) &&
             uuid_eq(&request.target, &again.target));
    }
    buf_deinit(&b);
}

static size_t rows_count(struct str file)
{
    struct codec_cursor c;
    struct gossip_event ev;
    size_t count = 0;
    if (!cluster_record_rows_open(file, &c))
        return 0;
    for (; cluster_record_row_next(&c, &ev); count++)
        must(ev.kind == GOSSIP_EV_ROW_LOAD && ev.key.n > 0 && ev.bytes.p != NULL && ev.flags <= 1);
    return count;
}

/* Reads the file unchanged; then the same bytes with a valid header and checksum, and writes the
 * result again. */
static void check_rows_file(struct str s)
{
    struct buf b = {0}, again = {0};
    struct codec_cursor c;
    struct gossip_event ev;
    (void)rows_count(s);
    cluster_record_rows_begin(&b);
    buf_put_str(&b, s);
    cluster_record_rows_end(&b);
    cluster_record_rows_begin(&again);
    must(cluster_record_rows_open(buf_str(&b), &c));
    size_t count = 0;
    for (; cluster_record_row_next(&c, &ev); count++) {
        struct gossip_row row = {.owner = ev.uuid,
                                 .space = ev.space,
                                 .key = ev.key,
                                 .value = ev.bytes,
                                 .version = ev.version,
                                 .is_tombstone = ev.flags != 0};
        cluster_record_row_put(&again, &row);
    }
    cluster_record_rows_end(&again);
    must(rows_count(buf_str(&again)) == count);
    buf_deinit(&b);
    buf_deinit(&again);
}

static void check_keyring(struct str s)
{
    struct keyring k = {.origin = "0123456789abcdef"}, again = {.origin = "0123456789abcdef"};
    struct buf b = {0};
    if (cluster_keyring_parse(s, &k) == 0) {
        must(k.count > 0 && k.count <= CLUSTER_KEYRING_MAX);
        cluster_keyring_format(&k, &b);
        must(cluster_keyring_parse(buf_str(&b), &again) == 0);
        must(again.count == k.count && memcmp(again.key, k.key, sizeof k.key) == 0);
    }
    buf_deinit(&b);
}

static void check_addresses(struct str s)
{
    struct str line;
    while (str_next(&s, '\n', &line)) {
        struct net_address a, again;
        char text[NET_ADDRESS_TEXT];
        if (net_address_parse(line, &a) != 0)
            continue;
        (void)net_address_format(&a, text);
        must(net_address_parse(str_of(text), &again) == 0);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n)
{
    static void (*const checks[])(struct str s) = {
        check_link_head,       check_hello,     check_meta,    check_traffic_rule,
        check_keyring_request, check_rows_file, check_keyring, check_addresses};
    if (n > 0)
        checks[p[0] % countof(checks)](str_view(p + 1, n - 1));
    return 0;
}
