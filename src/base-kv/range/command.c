/* Encodes and decodes log entries.
 * SPDX-License-Identifier: Apache-2.0
 *
 * range_command_decode returns exactly what the encoders here have written. Every replica
 * refuses any other entry as a whole. The commands for the state machine are opaque here. */
#include "range/command.h"

enum {
    TAG_VERSION = 1,
    TAG_HLC = 2,
    TAG_COMMAND = 3,
    TAG_KEY = 4,
    TAG_NEW_EPOCH = 5,
    TAG_NEW_ID = 6,
    TAG_SERIAL = 7,
    TAG_OTHER_EPOCH = 8,
    TAG_OTHER_ID = 9,
    TAG_OTHER_VERSION = 10,
    TAG_OTHER_INDEX = 11,
    TAG_OTHER_TERM = 12,
    TAG_OTHER_HLC = 13,
    TAG_START = 14,
    TAG_END = 15, /* written by range_bounds_encode as the tag after TAG_START */
    TAG_MARKER = 16,
    TAG_CUT = 17,
    TAG_SALVAGE = 18,
};

void range_command_begin(struct buf *out, uint32_t boundary, uint64_t hlc)
{
    codec_record_begin(out, RANGE_CMD_WRITE, RANGE_CMD_VERSION);
    codec_record_u64(out, TAG_VERSION, range_version_pack((struct range_version){boundary, 0}));
    range_command_set_time(out, hlc);
}

void range_command_set_time(struct buf *out, uint64_t hlc)
{
    codec_record_u64(out, TAG_HLC, hlc);
}

void range_command_set_salvage(struct buf *out, uint64_t salvage)
{
    codec_record_opt_u64(out, TAG_SALVAGE, salvage);
}

void range_command_add(struct buf *out, struct str command)
{
    codec_record_bytes(out, TAG_COMMAND, command);
}

void range_command_add_begin(struct buf *out, size_t command_len)
{
    codec_record_bytes_begin(out, TAG_COMMAND, command_len);
}

/* Encodes a write batch that has no commands, only the marker of a backup. */
void range_command_marker(struct buf *out, const struct range_command *c)
{
    range_command_begin(out, c->version.boundary, c->hlc);
    codec_record_u64(out, TAG_MARKER, c->marker);
    codec_record_u64(out, TAG_CUT, c->cut);
}

void range_command_restore(struct buf *out, const struct range_command *c)
{
    codec_record_begin(out, (uint8_t)c->kind, RANGE_CMD_VERSION);
    codec_record_u64(out, TAG_HLC, c->hlc);
    codec_record_u64(out, TAG_SERIAL, c->serial);
}

void range_command_split(struct buf *out, const struct range_command *c)
{
    codec_record_begin(out, RANGE_CMD_SPLIT, RANGE_CMD_VERSION);
    codec_record_u64(out, TAG_VERSION, range_version_pack(c->version));
    codec_record_u64(out, TAG_HLC, c->hlc);
    codec_record_bytes(out, TAG_KEY, c->key);
    codec_record_u64(out, TAG_NEW_EPOCH, c->new_id.epoch);
    codec_record_u64(out, TAG_NEW_ID, c->new_id.id);
}

void range_command_merge(struct buf *out, const struct range_command *c)
{
    codec_record_begin(out, (uint8_t)c->kind, RANGE_CMD_VERSION);
    codec_record_u64(out, TAG_VERSION, range_version_pack(c->version));
    codec_record_u64(out, TAG_HLC, c->hlc);
    codec_record_u64(out, TAG_SERIAL, c->serial);
    codec_record_u64(out, TAG_OTHER_EPOCH, c->other.epoch);
    codec_record_u64(out, TAG_OTHER_ID, c->other.id);
    codec_record_u64(out, TAG_OTHER_VERSION, range_version_pack(c->other_version));
    if (c->kind != RANGE_CMD_MERGE_COMMIT)
        return;
    codec_record_u64(out, TAG_OTHER_INDEX, c->other_index);
    codec_record_u64(out, TAG_OTHER_TERM, c->other_term);
    codec_record_u64(out, TAG_OTHER_HLC, c->other_hlc);
    range_bounds_encode(out, TAG_START, &c->bounds);
}

/* Reads a field that only merge commands have; false for other fields. */
static bool decode_merge_field(struct range_command *cmd, const struct codec_field *f)
{
    if (f->is_bytes && f->tag == TAG_START)
        cmd->bounds.start = f->bytes;
    else if (f->is_bytes && f->tag == TAG_END)
        cmd->bounds.end = f->bytes, cmd->bounds.is_open = false;
    else if (f->is_bytes)
        return false;
    else if (f->tag == TAG_SERIAL)
        cmd->serial = f->u64;
    else if (f->tag == TAG_OTHER_EPOCH)
        cmd->other.epoch = f->u64;
    else if (f->tag == TAG_OTHER_ID)
        cmd->other.id = f->u64;
    else if (f->tag == TAG_OTHER_VERSION)
        cmd->other_version = range_version_unpack(f->u64);
    else if (f->tag == TAG_OTHER_INDEX)
        cmd->other_index = f->u64;
    else if (f->tag == TAG_OTHER_TERM)
        cmd->other_term = f->u64;
    else if (f->tag == TAG_OTHER_HLC)
        cmd->other_hlc = f->u64;
    else
        return false;
    return true;
}

/* Decodes a backup marker field of a write command: the kind of the marker, or the id of its cut.
 * Returns false for other fields. */
static bool decode_marker_field(struct range_command *cmd, const struct codec_field *f)
{
    if (f->is_bytes || cmd->kind != RANGE_CMD_WRITE)
        return false;
    if (f->tag == TAG_MARKER && f->u64 <= RANGE_MARKER_DROP)
        cmd->marker = (enum range_marker)f->u64;
    else if (f->tag == TAG_CUT)
        cmd->cut = f->u64;
    else
        return false;
    return true;
}

/* True if the decoded command has valid values in the fields that its kind needs. */
static bool has_required_fields(const struct range_command *cmd, bool has_key)
{
    switch (cmd->kind) {
    case RANGE_CMD_WRITE:
    case RANGE_CMD_SEAL:
    case RANGE_CMD_UNSEAL:
    case RANGE_CMD_SEAL_FINAL:
        return true;
    case RANGE_CMD_RESTORE_BEGIN:
    case RANGE_CMD_RESTORE_ROWS:
    case RANGE_CMD_RESTORE_END:
        return range_serial_is_restore(cmd->serial);
    case RANGE_CMD_SPLIT:
        return has_key && cmd->key.n > 0 && cmd->key.n <= RANGE_KEY_MAX;
    case RANGE_CMD_MERGE_COMMIT:
        return cmd->serial != 0 && cmd->other_index != 0 && cmd->bounds.start.n > 0 &&
               cmd->bounds.end.n <= RANGE_KEY_MAX && range_bounds_is_valid(&cmd->bounds);
    case RANGE_CMD_MERGE_BEGIN:
    case RANGE_CMD_MERGE_FREEZE:
    case RANGE_CMD_MERGE_CANCEL:
    case RANGE_CMD_MERGE_THAW:
    case RANGE_CMD_MERGE_END:
        return cmd->serial != 0;
    }
    return false;
}

int range_command_decode(struct str entry, struct range_command *out)
{
    struct codec_cursor c = codec_cursor_of(entry);
    struct range_command cmd = {.bounds = range_bounds_all()};
    struct codec_field f;
    uint8_t kind, version;
    bool has_key = false;

    codec_record_head(&c, &kind, &version);
    if (c.bad || version != RANGE_CMD_VERSION || kind < RANGE_CMD_WRITE ||
        kind > RANGE_CMD_SEAL_FINAL)
        return RANGE_COMMAND_E_BAD;
    cmd.kind = (enum range_command_kind)kind;
    cmd.writes = c;
    while (codec_record_next(&c, &f)) {
        if (f.tag == TAG_VERSION && !f.is_bytes)
            cmd.version = range_version_unpack(f.u64);
        else if (f.tag == TAG_HLC && !f.is_bytes)
            cmd.hlc = f.u64;
        else if (f.tag == TAG_SALVAGE && !f.is_bytes)
            cmd.salvage = f.u64;
        else if (f.tag == TAG_NEW_EPOCH && !f.is_bytes)
            cmd.new_id.epoch = f.u64;
        else if (f.tag == TAG_NEW_ID && !f.is_bytes)
            cmd.new_id.id = f.u64;
        else if (f.tag == TAG_KEY && f.is_bytes)
            cmd.key = f.bytes, has_key = true;
        else if (!decode_marker_field(&cmd, &f) && cmd.kind > RANGE_CMD_SPLIT)
            (void)decode_merge_field(&cmd, &f);
    }
    if (c.bad || !has_required_fields(&cmd, has_key))
        return RANGE_COMMAND_E_BAD;
    *out = cmd;
    return 0;
}

bool range_command_next(struct range_command *c, struct str *out_command)
{
    struct codec_field f;
    while (codec_record_next(&c->writes, &f))
        if (f.tag == TAG_COMMAND && f.is_bytes) {
            *out_command = f.bytes;
            return true;
        }
    return false;
}
