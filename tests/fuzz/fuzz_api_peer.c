/* Requests and answers of the admin API of other nodes.  SPDX-License-Identifier: Apache-2.0 */
#include "api/peer/peer_priv.h"

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n);

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n)
{
    struct str s = str_view(p, n);
    struct api_peer_request request, again;
    struct api_peer_answer answer;
    struct api_peer_item item;
    struct buf b = {0};
    if (api_peer_request_decode(s, &request)) {
        api_peer_request_encode(&b, &request);
        must(api_peer_request_decode(buf_str(&b), &again));
        must(again.op == request.op);
        must(str_eq(again.tenant, request.tenant));
    }
    if (api_peer_answer_decode(s, &answer))
        for (struct str rest = answer.items; api_peer_item_next(&rest, &item);)
            must(item.client.n + item.json.n <= n);
    buf_deinit(&b);
    return 0;
}
