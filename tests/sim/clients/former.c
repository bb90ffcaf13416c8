/* A connection that its client has left open, as one does that has changed its network. The next CONNACK
 * promises that the node has closed it (MQTT-3.1.4-3), so it must answer no ping after that.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "sim/clients/client.h"

struct former {
    struct sys_socket *socket;
    struct buf in;
    uint32_t connection;
};

void former_drop(struct sim_client *c)
{
    if (!c->former)
        return;
    sys_socket_close(c->former->socket, SYS_CLOSE_SILENT);
    buf_deinit(&c->former->in);
    c->former = mem_free(c->former);
}

void former_keep(struct sim_client *c)
{
    former_drop(c);
    c->former = mem_new(sizeof *c->former);
    *c->former = (struct former){.socket = c->socket, .connection = c->connection};
    buf_put_str(&c->former->in, buf_str(&c->in));
    c->socket = NULL;
}

void former_ping(struct sim_client *c)
{
    struct buf ping = {0};
    wire_put_ping(&ping);
    if (c->former)
        sys_socket_write(c->former->socket, buf_str(&ping));
    buf_deinit(&ping);
}

void former_read(struct sim_client *c)
{
    struct former *f = c->former;
    if (!f)
        return;

    bool is_open = client_socket_read(f->socket, &f->in), has_answered = false;
    struct str rest = buf_str(&f->in);
    for (struct packet p; wire_take(&rest, c->profile->version, &p);)
        has_answered |= p.type == PACKET_PINGRESP;
    buf_drop(&f->in, f->in.n - rest.n);

    if (has_answered)
        play_record((struct history_line){
            .kind = HISTORY_ALIVE, .client = c->name, .connection = f->connection});
    if (has_answered || !is_open)
        former_drop(c);
}
