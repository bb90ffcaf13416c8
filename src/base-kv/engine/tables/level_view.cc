/* Implements level_view.hh.
 * SPDX-License-Identifier: Apache-2.0 */
#include "engine/tables/level_view.hh"

int engine_level_cursor::arrive(bool is_back, struct engine_row *out)
{
    leveldb::Iterator *rows = view_->rows_.get();
    view_->moved_by_ = this;
    while (rows->Valid() &&
           skipped_.count(std::string_view(rows->key().data(), rows->key().size())) > 0) {
        if (is_back)
            rows->Prev();
        else
            rows->Next();
    }

    /* An iterator skips a damaged block and stays valid. Only its status tells. */
    result_ = engine_level_error(rows->status());
    if (result_ == 0 && !rows->Valid())
        result_ = ENGINE_STATE_E_NONE;
    if (result_ != 0)
        return result_;

    key_.assign(rows->key().data(), rows->key().size());
    value_.assign(rows->value().data(), rows->value().size());
    out->key = str_view(key_.data(), key_.size());
    out->value = str_view(value_.data(), value_.size());
    return 0;
}

int engine_level_cursor::seek(struct str key, bool is_before, struct engine_row *out)
{
    std::lock_guard<std::mutex> hold(view_->mutex_);
    leveldb::Iterator *rows = view_->rows_.get();
    if (key.n > 0)
        rows->Seek(leveldb::Slice(key.p, key.n));

    if (is_before && key.n > 0 && rows->Valid())
        rows->Prev();
    else if (is_before)
        rows->SeekToLast();
    else if (key.n == 0)
        rows->SeekToFirst();
    return arrive(is_before, out);
}

int engine_level_cursor::step(bool is_back, struct engine_row *out)
{
    if (result_ != 0)
        return result_;

    std::lock_guard<std::mutex> hold(view_->mutex_);
    leveldb::Iterator *rows = view_->rows_.get();
    if (view_->moved_by_ != this) {
        /* Another cursor has moved the iterator. The row of this one is missing only if its block has
         * gone bad meanwhile, and the iterator is then on the next row already. */
        rows->Seek(key_);
        if (!is_back && (!rows->Valid() || rows->key() != key_))
            return arrive(is_back, out);
    }

    if (!is_back)
        rows->Next();
    else if (rows->Valid())
        rows->Prev();
    else
        rows->SeekToLast();
    return arrive(is_back, out);
}
