/* Lets the scripts and dashboards of Apache BifroMQ 4.0 work.  SPDX-License-Identifier: Apache-2.0
 *
 * Its names of services, tenants and sessions are always accepted. Where its answers conflict with
 * ours, api_conf.speaks_bifromq chooses them, but only for requests with their parameters in headers.
 * BifroMQ knows no other way, while bilrostctl, the console and generated clients use the query.
 * The endpoints know nothing of this part. */
#pragma once

#include "api/core/core_priv.h"
#include "telemetry/metric.h"

/* ---- request.c ---- */

/* Changes the parameters of a request, and sets its dialect. */
void api_bifromq_adapt(struct api_request *req);

/* ---- answer.c ---- */

/* Our name for a service of BifroMQ; NULL: there is none. */
const char *api_bifromq_service_of(struct str name);

/* For api_dialect.translate. */
void api_bifromq_translate(struct api_request *req, struct api_answer *answer, struct buf *room);

/* ---- metrics.c ---- */

struct broker_tenant_metrics;
/* Extends the maxima to the previous period. Call it once for each text. */
void api_bifromq_peaks_include(struct api *api, struct broker_tenant_metrics *all);
/* Appends the series of one metric for all tenants, ours and those of BifroMQ. */
void api_bifromq_put_metric(const struct api *api, const struct broker_tenant_metrics *all,
                            enum telemetry_metric_id id, struct buf *out);
void api_bifromq_put_node_metrics(const struct api *api, struct buf *out);
/* Accepts NULL. */
void api_bifromq_peaks_free(struct api_bifromq_peaks *peaks);
