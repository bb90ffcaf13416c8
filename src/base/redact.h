/* Removes secrets from texts that go to logs, metrics and operators.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"

/* Appends the text.  In each URL, *** replaces the credentials before the host and the values of
 * the query, except placeholders like ${username}.  A URL ends at a blank or a double quote. */
void redact_urls_put(struct buf *out, struct str text);

/* Returns the name, or "(token)" if it contains a JSON Web Token. */
struct str redact_name(struct str name);
