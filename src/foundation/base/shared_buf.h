/* A buffer that no longer changes, with a reference count.  SPDX-License-Identifier: Apache-2.0
 *
 * Unlike a blob, it is neither copied nor hashed when it begins.  Any thread may call these functions. */
#pragma once

#include "base/buf.h"
#include "base/capacity.h"

/* Fewer bytes are cheaper to copy than to refer to. */
#define SHARED_BUF_BYTES_MIN capacity("bytes that go by reference", 16 << 10, 1)

struct shared_buf;

/* Takes the memory of b, which becomes empty.  The bytes may move. */
struct shared_buf *shared_buf_take(struct buf *b) must_use;

/* The caller fills *out_bytes before anybody else gets a reference. */
struct shared_buf *shared_buf_new(size_t n, char **out_bytes) must_use;

struct shared_buf *shared_buf_ref(struct shared_buf *s);

/* Accepts NULL; returns NULL. */
struct shared_buf *shared_buf_unref(struct shared_buf *s);

struct str shared_buf_str(const struct shared_buf *s);

/* Tells whether these bytes are a part of s.  Accepts NULL. */
bool shared_buf_has(const struct shared_buf *s, struct str bytes);
