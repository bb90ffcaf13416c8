/* Fetches the configuration and secrets of any host, so that one backup can have those of all.
 *
 * The broker cannot read many of these files. bilrost-setup encrypts them as root, for a key that only root
 * can choose. So neither a node nor a user of the API learns their content.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include <errno.h>

#include "api/cluster/cluster_priv.h"
#include "api/peer/peer_priv.h"
#include "base/mem.h"
#include "net/file.h"
#include "net/worker.h"

#define FILE_BYTES_MAX (12u << 20) /* bilrost-setup has the same limit */

struct reading {
    struct net_worker_job work;
    struct api_peer_job *job;
    char *path;
    struct buf content;
    int outcome;
};

static void read_file(struct net_worker_job *work)
{
    struct reading *r = container_of(work, struct reading, work);
    r->outcome = net_file_read_max(r->path, FILE_BYTES_MAX, &r->content);
}

static void on_file_read(struct net_worker_job *work)
{
    struct reading *r = container_of(work, struct reading, work);
    struct api_peer_answer answer = {.code = (uint64_t)-r->outcome, .text = buf_str(&r->content)};
    api_peer_job_end(r->job, &answer);

    buf_deinit(&r->content);
    mem_free(r->path);
    mem_free(r);
}

void api_serve_host_files(struct api *api, const struct api_peer_request *request,
                          struct api_peer_job *job)
{
    (void)request;
    if (!api->conf.host_files_path) {
        api_peer_job_end(job, &(struct api_peer_answer){.code = ENOENT});
        return;
    }

    struct reading *r = mem_new(sizeof *r);
    *r = (struct reading){
        .job = job, .path = mem_dup_text(api->conf.host_files_path), .outcome = -EBUSY};
    if (net_worker_push(api->conf.disk_worker, api->conf.loop, &r->work, read_file, on_file_read))
        on_file_read(&r->work);
}

static void on_answer(void *arg, const struct uuid *node, const struct api_peer_answer *answer)
{
    struct api_request *req = arg;
    (void)node;
    if (!answer)
        api_reply_text(req, 503, "the node is down, or runs an older version");
    else if (answer->code == ENOENT)
        api_reply_text(req, 404, "the host offers no files: run bilrost-setup backup KEY there");
    else if (answer->code != 0)
        api_reply_text(req, 500, "the node cannot read host_files: run bilrost-setup sync there");
    else
        api_reply(req, 200, "text/plain", answer->text);
}

void api_host_files(struct api_request *req)
{
    struct uuid node;
    if (api_require_cluster(req) && api_param_node(req, "node_id", &node))
        api_peer_call(req->api, &node, &(struct api_peer_request){.op = API_PEER_HOST_FILES},
                      on_answer, req);
}
