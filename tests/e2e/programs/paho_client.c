/* One subscriber and one publisher on Eclipse Paho's C library.
 * SPDX-License-Identifier: Apache-2.0
 *
 * paho_client VERSION QOS TOPIC COUNT CAFILE URI...: VERSION 4 or 5; QOS: digits, message k has the
 * one at k modulo their number; CAFILE "-": none; further URIs are for when the first does not
 * answer. The subscriber begins with the last one. Says "Subscribed", "mK" for each message that
 * comes, "aK" for each that was acknowledged, and "rK" when it publishes one again because the
 * connection broke.
 *
 * The synchronous interface, each client in a separate process: the asynchronous one of 1.3.12
 * damages messages that wait while a connection breaks (eclipse-paho/paho.mqtt.c#1592). */
#include <MQTTClient.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

#define URIS_MAX 8
#define PAUSE_USEC 10000
#define AGAIN_USEC 200000
#define ACK_MSEC 10000

static const char *topic, *ca, *qos;
static int version;

static void fail(const char *what)
{
    fprintf(stderr, "%s\n", what);
    exit(1);
}

static MQTTClient client_new(const char *uri, const char *role)
{
    MQTTClient c;
    char id[64];
    MQTTClient_createOptions how = MQTTClient_createOptions_initializer;
    how.MQTTVersion = version == 5 ? MQTTVERSION_5 : MQTTVERSION_3_1_1;
    snprintf(id, sizeof id, "paho-%s-%d", role, (int)getpid());
    if (MQTTClient_createWithOptions(&c, uri, id, MQTTCLIENT_PERSISTENCE_NONE, NULL, &how))
        fail("no client");
    return c;
}

static int connect_once(MQTTClient c, char *const *uri, int uri_count)
{
    MQTTClient_connectOptions o = MQTTClient_connectOptions_initializer;
    MQTTClient_connectOptions o5 = MQTTClient_connectOptions_initializer5;
    MQTTClient_SSLOptions tls = MQTTClient_SSLOptions_initializer;
    MQTTProperties props = MQTTProperties_initializer;
    MQTTProperty expiry = {.identifier = MQTTPROPERTY_CODE_SESSION_EXPIRY_INTERVAL,
                           .value.integer4 = 600};
    if (version == 5)
        o = o5;
    else
        o.cleansession = 0;
    tls.trustStore = ca;
    o.ssl = ca[0] == '-' ? NULL : &tls;
    o.serverURIs = uri;
    o.serverURIcount = uri_count;
    o.keepAliveInterval = 10;
    o.connectTimeout = 5;
    if (version != 5)
        return MQTTClient_connect(c, &o);
    MQTTProperties_add(&props, &expiry);
    MQTTResponse r = MQTTClient_connect5(c, &o, &props, NULL);
    int code = (int)r.reasonCode;
    MQTTResponse_free(r);
    MQTTProperties_free(&props);
    return code;
}

static void connect_again(MQTTClient c, char *const *uri, int uri_count)
{
    while (connect_once(c, uri, uri_count) != 0)
        usleep(AGAIN_USEC);
}

static void subscribe(MQTTClient c)
{
    if (version != 5) {
        if (MQTTClient_subscribe(c, topic, 2))
            fail("subscribe");
        return;
    }
    MQTTResponse r = MQTTClient_subscribe5(c, topic, 2, NULL, NULL);
    if (r.reasonCode != MQTTREASONCODE_GRANTED_QOS_2)
        fail("subscribe");
    MQTTResponse_free(r);
}

static void hear(char *const *uri, int uri_count, int ready)
{
    MQTTClient c = client_new(uri[0], "sub");
    connect_again(c, uri, uri_count);
    subscribe(c);
    puts("Subscribed");
    if (write(ready, "", 1) != 1)
        fail("the publisher has ended");
    for (;;) {
        char *name = NULL;
        int n = 0;
        MQTTClient_message *m = NULL;
        int r = MQTTClient_receive(c, &name, &n, &m, 200);
        if (m) {
            printf("%.*s\n", m->payloadlen, (char *)m->payload);
            MQTTClient_freeMessage(&m);
            MQTTClient_free(name);
        }
        if (r != MQTTCLIENT_SUCCESS && !MQTTClient_isConnected(c))
            connect_again(c, uri, uri_count);
    }
}

static int publish(MQTTClient c, long k)
{
    char text[24];
    MQTTClient_deliveryToken token;
    MQTTClient_message m = MQTTClient_message_initializer;
    m.payloadlen = snprintf(text, sizeof text, "m%ld", k);
    m.payload = text;
    m.qos = qos[(size_t)k % strlen(qos)] - '0';
    int r;
    if (version == 5) {
        MQTTResponse a = MQTTClient_publishMessage5(c, topic, &m, &token);
        r = (int)a.reasonCode;
        MQTTResponse_free(a);
    } else {
        r = MQTTClient_publishMessage(c, topic, &m, &token);
    }
    return r || m.qos == 0 ? r : MQTTClient_waitForCompletion(c, token, ACK_MSEC);
}

int main(int argc, char **argv)
{
    char *back[URIS_MAX], byte;
    int uri_count = argc - 6, ready[2];
    if (uri_count < 1 || uri_count > URIS_MAX)
        fail("paho_client VERSION QOS TOPIC COUNT CAFILE URI...");
    version = atoi(argv[1]);
    qos = argv[2];
    topic = argv[3];
    ca = argv[5];
    for (int i = 0; i < uri_count; i++)
        back[i] = argv[argc - 1 - i];
    setvbuf(stdout, NULL, _IOLBF, 0);
    if (pipe(ready))
        fail("pipe");
    if (fork() == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        hear(back, uri_count, ready[1]);
    }
    close(ready[1]);
    if (read(ready[0], &byte, 1) != 1)
        fail("no subscriber");
    MQTTClient c = client_new(argv[6], "pub");
    connect_again(c, argv + 6, uri_count);
    for (long k = 0, count = atol(argv[4]); k < count; k++, usleep(PAUSE_USEC)) {
        while (publish(c, k) != 0) {
            printf("r%ld\n", k);
            connect_again(c, argv + 6, uri_count);
        }
        printf("a%ld\n", k);
    }
    pause(); /* the test ends this process */
    return 0;
}
