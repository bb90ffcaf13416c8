/* SPDX-License-Identifier: Apache-2.0 */
#include "client.h"

#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <sodium.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

#include "base/mem.h"
#include "codec/cursor.h"

#define HOSTS_MAX 16
#define READ_BYTES (256u << 10)
#define NOISE_BYTES (4u << 20)
#define KEEP_ALIVE_SEC 600

static struct sockaddr_in hosts[HOSTS_MAX];
static unsigned host_count;
static int poller;
static struct list with_output;
static struct buf body; /* of the next packet */
static uint8_t *noise;
static size_t payload_len;

usec_t clients_now(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (usec_t)t.tv_sec * USEC_SEC + (usec_t)t.tv_nsec / 1000;
}

void clients_init(char *list, size_t payload_bytes)
{
    for (char *host; host_count < HOSTS_MAX && (host = strsep(&list, ",")) != NULL; host_count++) {
        const char *address = strsep(&host, ":");
        if (host == NULL || inet_pton(AF_INET, address, &hosts[host_count].sin_addr) != 1)
            errx(2, "%s is no IPv4 address with a port", address);
        hosts[host_count].sin_family = AF_INET;
        hosts[host_count].sin_port = htons((uint16_t)strtoul(host, NULL, 10));
    }

    poller = epoll_create1(0);
    list_init(&with_output);
    payload_len = payload_bytes;
    noise = mem_alloc(NOISE_BYTES + payload_len);
    randombytes_buf(noise, NOISE_BYTES + payload_len);
}

/* ---- packets to the broker ---- */

static void expect_output(struct client *c)
{
    if (list_empty(&c->with_output))
        list_push_back(&with_output, &c->with_output);
}

/* Sends `body` and then the tail. */
static void send_packet(struct client *c, unsigned type, unsigned flags, struct str tail)
{
    buf_put_u8(&c->out, (uint8_t)(type << 4 | flags));
    buf_put_varint(&c->out, body.n + tail.n);
    buf_put_str(&c->out, buf_str(&body));
    buf_put_str(&c->out, tail);
    body.n = 0;
    expect_output(c);
}

static void put_text(const char *text)
{
    buf_put_u16(&body, (uint16_t)strlen(text));
    buf_put_str(&body, str_of(text));
}

static void put_packet_id(struct client *c)
{
    c->last_packet_id = (uint16_t)(c->last_packet_id % UINT16_MAX + 1);
    buf_put_u16(&body, c->last_packet_id);
}

void client_connect(struct client *c, uint32_t host, const char *id, bool is_persistent)
{
    c->fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    setsockopt(c->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    if (connect(c->fd, &hosts[host % host_count], sizeof *hosts) != 0 && errno != EINPROGRESS)
        err(1, "connect");
    struct epoll_event interest = {EPOLLIN | EPOLLOUT | EPOLLET, {.ptr = c}};
    epoll_ctl(poller, EPOLL_CTL_ADD, c->fd, &interest);

    list_init(&c->with_output);
    c->is_open = true;
    c->is_leaving = false;
    c->in.n = c->sent = c->answered = c->delivered = c->last_packet_id = 0;
    c->began_at = clients_now();

    put_text("MQTT");
    buf_put_u8(&body, CODEC_MQTT_V311);
    buf_put_u8(&body, is_persistent ? 0 : 2);
    buf_put_u16(&body, KEEP_ALIVE_SEC);
    put_text(id);
    send_packet(c, CODEC_MQTT_CONNECT, 0, STR(""));
}

void client_subscribe(struct client *c, const char *filter, unsigned qos)
{
    put_packet_id(c);
    put_text(filter);
    buf_put_u8(&body, (uint8_t)qos);
    send_packet(c, CODEC_MQTT_SUBSCRIBE, 2, STR(""));
}

void client_unsubscribe(struct client *c, const char *filter)
{
    put_packet_id(c);
    put_text(filter);
    send_packet(c, CODEC_MQTT_UNSUBSCRIBE, 2, STR(""));
}

void client_publish(struct client *c, const char *topic, unsigned qos, bool is_retain,
                    const struct stamp *stamp)
{
    static size_t offset;
    struct str rest = STR("");
    put_text(topic);
    if (qos > 0)
        put_packet_id(c);

    if (stamp != NULL) {
        buf_put(&body, stamp, sizeof *stamp);
        offset = (offset + payload_len + 1) % NOISE_BYTES;
        rest = str_view(noise + offset, payload_len - sizeof *stamp);
    }
    send_packet(c, CODEC_MQTT_PUBLISH, qos << 1 | is_retain, rest);
}

void client_disconnect(struct client *c)
{
    c->is_leaving = true;
    send_packet(c, CODEC_MQTT_DISCONNECT, 0, STR(""));
}

static void answer(struct client *c, unsigned type, uint16_t packet_id)
{
    codec_mqtt_ack_put(&c->out, type, packet_id);
    expect_output(c);
}

static void flush(struct client *c)
{
    ssize_t n = send(c->fd, c->out.p, c->out.n, MSG_NOSIGNAL);
    if (n < 0 && errno != EAGAIN)
        err(1, "a connection has ended");
    buf_drop(&c->out, n > 0 ? (size_t)n : 0);
    if (c->out.n > 0 || !c->is_leaving)
        return;

    close(c->fd);
    c->is_open = false;
    c->handle(c, &(struct event){.type = CODEC_MQTT_DISCONNECT});
}

/* ---- packets from the broker ---- */

static void on_publish(struct client *c, struct codec_mqtt_packet *packet)
{
    struct codec_mqtt_publish p;
    if (codec_mqtt_publish_decode(packet, CODEC_MQTT_V311, &p) != 0)
        errx(1, "a PUBLISH is malformed");
    if (p.qos > 0)
        answer(c, p.qos == 1 ? CODEC_MQTT_PUBACK : CODEC_MQTT_PUBREC, p.packet_id);
    if (p.payload.n != payload_len)
        errx(1, "a payload has %zu bytes", p.payload.n);

    struct event e = {.type = CODEC_MQTT_PUBLISH};
    memcpy(&e.stamp, p.payload.p, sizeof e.stamp);
    c->handle(c, &e);
}

static void on_packet(struct client *c, struct codec_mqtt_packet *packet)
{
    struct codec_cursor fields = codec_cursor_of(packet->body);
    uint16_t first = codec_cursor_u16(&fields);
    bool is_refused = (packet->type == CODEC_MQTT_CONNACK && (first & 0xff) != 0) ||
                      (packet->type == CODEC_MQTT_SUBACK && codec_cursor_u8(&fields) >= 0x80);
    if (is_refused)
        errx(1, "the broker has refused with %s", codec_mqtt_type_name(packet->type));

    if (packet->type == CODEC_MQTT_PUBLISH)
        on_publish(c, packet);
    else if (packet->type == CODEC_MQTT_PUBREC)
        answer(c, CODEC_MQTT_PUBREL, first);
    else if (packet->type == CODEC_MQTT_PUBREL)
        answer(c, CODEC_MQTT_PUBCOMP, first);
    else if (packet->type == CODEC_MQTT_PUBCOMP)
        c->handle(c, &(struct event){.type = CODEC_MQTT_PUBACK});
    else
        c->handle(c, &(struct event){.type = packet->type});
}

static void parse(struct client *c)
{
    size_t at = 0;
    struct codec_mqtt_packet packet;
    while (!c->is_leaving &&
           codec_mqtt_frame(str_view(c->in.p + at, c->in.n - at), SIZE_MAX, &packet) == 0) {
        at += packet.len;
        on_packet(c, &packet);
    }
    buf_drop(&c->in, at);
}

static void receive(struct client *c)
{
    for (ssize_t n = READ_BYTES; n == READ_BYTES && c->is_open && !c->is_leaving;) {
        n = read(c->fd, buf_reserve(&c->in, READ_BYTES), READ_BYTES);
        if (n < 0 && errno == EAGAIN)
            return;
        if (n <= 0)
            errx(1, "the broker has closed a connection");

        c->in.n += (size_t)n;
        parse(c);
    }
}

void clients_turn(usec_t until)
{
    list_pop_each (c, &with_output, struct client, with_output)
        flush(c);

    struct epoll_event events[256];
    int wait_ms = (int)usec_min(usec_until(clients_now(), until + 999) / USEC_MSEC, 10);
    int count = epoll_wait(poller, events, countof(events), wait_ms);
    for (int i = 0; i < count; i++) {
        struct client *c = events[i].data.ptr;
        if (events[i].events != EPOLLOUT)
            receive(c);
        if (c->out.n > 0)
            expect_output(c);
    }
}
