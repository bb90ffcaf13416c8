/* The socket on which a server listens.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "http/server.h"

/* Returns a socket that is bound to the configured address, or -errno with out_error. */
int http_socket_new(const struct http_server_conf *conf, char out_error[256]);

/* Writes why the server cannot listen at this place, and returns r, which is -errno. */
int http_socket_error(char *out_error, int r, const char *where);
