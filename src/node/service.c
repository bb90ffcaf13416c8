/* --test-config with the rights of the service.  SPDX-License-Identifier: Apache-2.0 */
#include "node/service_priv.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define INSTALLED "/usr/sbin/bilrostd"
#define HOOK "/usr/libexec/bilrost/package-hook"
#define CONF_PREFIX "/etc/bilrost"
#define ARGUMENTS_MAX 600

/* If root tests the installed configuration, executes the package hook, which repeats the test with
 * the rights of the service.  Otherwise returns. */
void node_service_exec_config_test(const char *file, char *const *argv)
{
    const char *arg[ARGUMENTS_MAX] = {"package-hook", "test", file};
    char exe_path[64];
    size_t n = 3;
    ssize_t len = readlink("/proc/self/exe", exe_path, sizeof exe_path - 1);
    exe_path[len > 0 ? len : 0] = 0;
    if (geteuid() != 0 || getenv("BILROST_TEST_HERE") || strcmp(exe_path, INSTALLED) != 0 ||
        strncmp(file, CONF_PREFIX, strlen(CONF_PREFIX)) != 0)
        return;
    for (size_t i = 1; argv[i] && n < ARGUMENTS_MAX - 1; i++)
        arg[n++] = argv[i];
    execv(HOOK, (char *const *)(uintptr_t)arg); /* returns if the hook is missing */
}
