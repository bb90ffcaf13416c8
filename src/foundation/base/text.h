/* Decodes text files from any editor, spreadsheet or operating system.
 * SPDX-License-Identifier: Apache-2.0
 *
 * All text files are read with text_decode, so all support the same encodings. */
#pragma once

#include "base/buf.h"

#define TEXT_ERROR_MAX 160

/* Appends the text as UTF-8 with '\n' at the end of each line.  Supports UTF-8, UTF-16 and UTF-32,
 * with or without a byte-order mark, and the line ends of Windows and old Mac systems.  Invalid
 * UTF-8 is accepted, because comments may contain it.  Returns 0, or -EILSEQ with the reason and
 * the position. */
must_use int text_decode(struct str bytes, struct buf *out, char out_error[TEXT_ERROR_MAX]);

/* The position of a character that looks like a blank or a quote, or is invisible.  Word processors
 * and web pages insert such characters. */
struct text_lookalike {
    size_t at, n;
};

/* Finds the first such character in s. */
bool text_lookalike_find(struct str s, struct text_lookalike *out);
/* Finds such a character at the beginning or end of s. */
bool text_lookalike_at_ends(struct str s, struct text_lookalike *out);

/* Describes the first character of s, for example "a no-break space (U+00A0)". */
void text_character_name(struct str s, char out[TEXT_ERROR_MAX]);

/* Describes the character at `at` and its column, for example "column 7 has a no-break space
 * (U+00A0)". */
void text_character_describe(struct str line, size_t at, char out[TEXT_ERROR_MAX]);

/* Returns false with the reason when a value of a line is not UTF-8, or begins or ends with a
 * lookalike. */
bool text_value_check(struct str line, struct str value, char out_error[TEXT_ERROR_MAX]);

/* Removes blanks, tabs and carriage returns at both ends. */
struct str text_trim(struct str s);

/* Returns the first word of *s, and removes it with the blanks behind it. */
struct str text_take_word(struct str *s);

/* Only letters of ASCII have a case. */
bool text_eq_ignoring_case(struct str a, struct str b);

/* The edit distance of two names, ignoring case; SIZE_MAX for names of 128 bytes or more. */
size_t text_edit_distance(struct str a, struct str b);

/* Collects the warnings about one file. */
struct text_warnings {
    struct buf *out;
    const char *file;
    size_t count;
};

/* Appends "FILE:LINE: TEXT" as a line.  After 20 warnings, says once that there are more. */
void text_warn(struct text_warnings *w, size_t line, const char *fmt, ...) print_like(3, 4);
