/* The sockets of a server.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <sys/socket.h>

#include "http/server.h"

/* Returns a socket that is bound to the configured address, or -errno with out_error. */
int http_socket_new(const struct http_server_conf *conf, char out_error[256]);

/* Writes why the server cannot listen at this place, and returns r, which is -errno. */
int http_socket_error(char *out_error, int r, const char *where);

/* The family is AF_UNSPEC if fd is negative or not connected. */
void http_socket_peer_address(int fd, struct net_address *out);
/* Of the process at the other end of a Unix socket.  Returns false if they are not known. */
bool http_socket_peer_credentials(int fd, struct ucred *out);
