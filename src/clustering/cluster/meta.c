/* Data that members publish about themselves, with their labels, and conversion of addresses.
 * SPDX-License-Identifier: Apache-2.0 */
#include <arpa/inet.h>
#include <ctype.h>
#include <stdio.h>

#include "cluster/cluster_priv.h"
#include "codec/record.h"

#define META_KIND 1
#define QUOTED_LEN_MAX 40

enum {
    META_LOOPS = 1,
    META_RPC,
    META_API,
    META_RELEASE,
    META_PID,
    META_HOST_NAME,
    META_LABELS,
    META_COMMIT
};

/* Gossip stores an IPv4 address in its IPv6 form, ::ffff:a.b.c.d. */
void cluster_addr_from_net(const struct net_address *a, struct gossip_addr *out)
{
    *out = (struct gossip_addr){.port = net_address_port(a)};
    if (a->sa.sa_family == AF_INET6) {
        memcpy(out->ip, &a->v6.sin6_addr, 16);
        return;
    }
    out->ip[10] = out->ip[11] = 0xFF;
    memcpy(out->ip + 12, &a->v4.sin_addr, 4);
}

void cluster_addr_to_net(const struct gossip_addr *a, struct net_address *out)
{
    static const uint8_t mapped[12] = {0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xFF, 0xFF};
    *out = (struct net_address){0};
    if (memcmp(a->ip, mapped, sizeof mapped) == 0) {
        out->v4.sin_family = AF_INET;
        memcpy(&out->v4.sin_addr, a->ip + 12, 4);
    } else {
        out->v6.sin6_family = AF_INET6;
        memcpy(&out->v6.sin6_addr, a->ip, 16);
    }
    net_address_set_port(out, a->port);
}

void cluster_meta_put(struct buf *b, const struct meta *m)
{
    uint8_t rpc[18];
    memcpy(rpc, m->rpc.ip, 16);
    rpc[16] = (uint8_t)(m->rpc.port >> 8);
    rpc[17] = (uint8_t)m->rpc.port;
    codec_record_begin(b, META_KIND, 1);
    codec_record_u64(b, META_LOOPS, m->loops);
    codec_record_bytes(b, META_RPC, str_view(rpc, sizeof rpc));
    codec_record_bytes(b, META_API, m->api);
    codec_record_bytes(b, META_RELEASE, m->release);
    codec_record_u64(b, META_PID, m->pid);
    codec_record_bytes(b, META_HOST_NAME, m->host_name);
    if (m->labels.n > 0)
        codec_record_bytes(b, META_LABELS, m->labels);
    codec_record_bytes(b, META_COMMIT, m->commit);
}

/* Names appear in terminals and in commands, so other characters are not accepted. */
static bool is_host_name(struct str s)
{
    for (size_t i = 0; i < s.n; i++)
        if (!isalnum((unsigned char)s.p[i]) && s.p[i] != '.' && s.p[i] != '-' && s.p[i] != '_')
            return false;
    return s.n > 0 && s.n <= CLUSTER_HOST_NAME_MAX;
}

void cluster_meta_get(struct str s, struct meta *out)
{
    struct codec_cursor c = codec_cursor_of(s);
    struct codec_field f;
    uint8_t kind, version;
    char error[CLUSTER_LABELS_ERROR_MAX];
    *out = (struct meta){.api = STR(""),
                         .release = STR(""),
                         .commit = STR(""),
                         .host_name = STR(""),
                         .labels = STR("")};
    codec_record_head(&c, &kind, &version);
    while (codec_record_next(&c, &f)) {
        if (f.tag == META_LOOPS && f.u64 <= UINT16_MAX)
            out->loops = (uint32_t)f.u64;
        else if (f.tag == META_RPC && f.bytes.n == 18) {
            memcpy(out->rpc.ip, f.bytes.p, 16);
            out->rpc.port = (uint16_t)((uint8_t)f.bytes.p[16] << 8 | (uint8_t)f.bytes.p[17]);
        } else if (f.tag == META_API)
            out->api = f.bytes;
        else if (f.tag == META_RELEASE)
            out->release = f.bytes;
        else if (f.tag == META_COMMIT)
            out->commit = f.bytes;
        else if (f.tag == META_PID)
            out->pid = f.u64;
        else if (f.tag == META_HOST_NAME && is_host_name(f.bytes))
            out->host_name = f.bytes;
        else if (f.tag == META_LABELS && cluster_labels_check(f.bytes, error))
            out->labels = f.bytes;
    }
}

/* --- labels --- */

/* Labels appear in terminals and in commands, so other characters are not accepted. */
bool cluster_label_part_is_valid(struct str s)
{
    for (size_t i = 0; i < s.n; i++)
        if (!isalnum((unsigned char)s.p[i]) && (i == 0 || !s.p[i] || !strchr("._-/", s.p[i])))
            return false;
    return s.n > 0 && s.n <= CLUSTER_LABEL_PART_LEN_MAX;
}

bool cluster_labels_check(struct str labels, char error[CLUSTER_LABELS_ERROR_MAX])
{
    if (labels.n > CLUSTER_LABELS_LEN_MAX) {
        snprintf(error, CLUSTER_LABELS_ERROR_MAX,
                 "the labels have %zu characters together, but at most %d are allowed", labels.n,
                 CLUSTER_LABELS_LEN_MAX);
        return false;
    }
    for (struct str rest = labels, label, name; labels.n > 0 && str_next(&rest, ',', &label);) {
        struct str value = label;
        if (!str_next(&value, '=', &name) || !cluster_label_part_is_valid(name) ||
            !cluster_label_part_is_valid(value)) {
            snprintf(error, CLUSTER_LABELS_ERROR_MAX,
                     "\"%.*s\" is not a label: NAME=VALUE, each with " CLUSTER_LABEL_PART_RULE,
                     (int)(label.n < QUOTED_LEN_MAX ? label.n : QUOTED_LEN_MAX), label.p);
            return false;
        }
        if (cluster_label_value(rest, name).n > 0) {
            snprintf(error, CLUSTER_LABELS_ERROR_MAX, "the label %.*s is set twice", STR_ARG(name));
            return false;
        }
    }
    return true;
}

void cluster_labels_set(struct cluster *c, struct str labels)
{
    struct meta meta;
    struct buf b = {0};
    cluster_meta_get(gossip_self(c->gossip)->meta, &meta);
    if (str_eq(meta.labels, labels))
        return;
    meta.labels = labels;
    cluster_meta_put(&b, &meta);
    cluster_step(c, &(struct gossip_event){.kind = GOSSIP_EV_META, .bytes = buf_str(&b)});
    buf_deinit(&b);
}
