/* A plugin for an interface that no broker has yet.  SPDX-License-Identifier: Apache-2.0 */
#include <bilrost/plugin.h>

const struct bilrost_plugin bilrost_plugin = {
    .abi = 99, .size = sizeof(struct bilrost_plugin), .name = "future"};
