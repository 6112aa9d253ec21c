// Reads and writes bytes within bounds. Knows nothing of Python.
//
// Every byte that comes from outside is read through a Span, and every byte that leaves is written
// through a Writer. No other file does arithmetic on pointers into a buffer.
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

// Stops the process on a bug of ours, in release builds too. Never used on input.
#define ASSERT(condition) ((condition) ? (void)0 : assertion_failed(#condition, __FILE__, __LINE__))

static inline _Noreturn void assertion_failed(const char *condition, const char *file, int line) {
    fprintf(stderr, "%s:%d: assertion failed: %s\n", file, line, condition);
    abort();
}

// A protobuf tag: the field's number and its wire type.
#define TAG_VARINT(field) ((field) << 3 | 0)
#define TAG_FIXED64(field) ((field) << 3 | 1)
#define TAG_BYTES(field) ((field) << 3 | 2)
#define TAG_FIXED32(field) ((field) << 3 | 5)

// --- reading ---------------------------------------------------------------------------------

// Bytes that belong to another object. `read_` functions consume from the front; after one has
// returned false, the span is still within bounds but its position means nothing.
typedef struct {
    const uint8_t *at;
    size_t size;
} Span;

#define SPAN_OF(literal) ((Span){(const uint8_t *)(literal), sizeof(literal) - 1})

static inline bool span_equals(Span a, Span b) {
    return a.size == b.size && (a.size == 0 || memcmp(a.at, b.at, a.size) == 0);
}

// Returns the consumed part of a span that was once `start` and is now `rest`.
static inline Span span_between(Span start, Span rest) {
    ASSERT(rest.size <= start.size);
    return (Span){start.at, start.size - rest.size};
}

static inline bool read_span(Span *from, uint64_t size, Span *span) {
    if (size > from->size) return false;
    *span = (Span){from->at, (size_t)size};
    if (size > 0) *from = (Span){from->at + size, from->size - (size_t)size};
    return true;
}

static inline bool read_big_endian(Span *from, size_t size, uint64_t *number) {
    Span digits;
    if (!read_span(from, size, &digits)) return false;
    *number = 0;
    for (size_t i = 0; i < size; i++)
        *number = *number << 8 | digits.at[i];
    return true;
}

static inline bool read_little_endian(Span *from, size_t size, uint64_t *number) {
    Span digits;
    if (!read_span(from, size, &digits)) return false;
    *number = 0;
    for (size_t i = size; i > 0; i--)
        *number = *number << 8 | digits.at[i - 1];
    return true;
}

// Accepts only the shortest encoding of a number below 2^63, which is the same in every integer
// type of protobuf.
static inline bool read_varint(Span *from, uint64_t *number) {
    *number = 0;
    for (unsigned shift = 0; shift < 63; shift += 7) {
        uint64_t digit;
        if (!read_big_endian(from, 1, &digit)) return false;
        *number |= (digit & 127) << shift;
        if (digit < 128) return digit != 0 || shift == 0;
    }
    return false;
}

// Consumes a tag if it is next, and otherwise leaves the span as it is.
static inline bool read_tag(Span *from, unsigned tag) {
    Span rest = *from;
    uint64_t found;
    if (!read_varint(&rest, &found) || found != tag) return false;
    *from = rest;
    return true;
}

static inline bool read_sized(Span *from, Span *span) {
    uint64_t size;
    return read_varint(from, &size) && read_span(from, size, span);
}

static inline bool read_bytes_field(Span *from, unsigned field, Span *span) {
    return read_tag(from, TAG_BYTES(field)) && read_sized(from, span);
}

// The next two read a field that protobuf omits when it is empty or zero. They reject a default
// that is written out, so that whatever they accept is encoded as protobuf would encode it.

static inline bool read_optional_bytes(Span *from, unsigned field, Span *span) {
    *span = SPAN_OF("");
    return !read_tag(from, TAG_BYTES(field)) || (read_sized(from, span) && span->size > 0);
}

static inline bool
read_optional_number(Span *from, unsigned field, uint64_t max, uint64_t *number) {
    *number = 0;
    if (!read_tag(from, TAG_VARINT(field))) return true;
    return read_varint(from, number) && *number > 0 && *number <= max;
}

// --- writing ---------------------------------------------------------------------------------

// Fills a buffer whose size was calculated beforehand.
typedef struct {
    uint8_t *at;
    size_t room;
} Writer;

// Sets aside the next bytes, to be written later.
static inline Writer write_later(Writer *to, size_t size) {
    ASSERT(size <= to->room);
    Writer reserved = {to->at, size};
    *to = (Writer){to->at + size, to->room - size};
    return reserved;
}

static inline void write_span(Writer *to, Span span) {
    if (span.size > 0) memcpy(write_later(to, span.size).at, span.at, span.size);
}

static inline void write_big_endian(Writer *to, size_t size, uint64_t number) {
    Writer digits = write_later(to, size);
    for (size_t i = size; i > 0; i--, number >>= 8)
        digits.at[i - 1] = (uint8_t)number;
    ASSERT(number == 0);
}

static inline void write_little_endian(Writer *to, size_t size, uint64_t number) {
    Writer digits = write_later(to, size);
    for (size_t i = 0; i < size; i++, number >>= 8)
        digits.at[i] = (uint8_t)number;
    ASSERT(number == 0);
}

static inline void write_varint(Writer *to, uint64_t number) {
    for (; number > 127; number >>= 7)
        write_big_endian(to, 1, (number & 127) | 128);
    write_big_endian(to, 1, number);
}

static inline size_t varint_size(uint64_t number) {
    size_t size = 1;
    for (; number > 127; number >>= 7)
        size++;
    return size;
}

static inline void write_number_field(Writer *to, unsigned field, uint64_t number) {
    write_varint(to, TAG_VARINT(field));
    write_varint(to, number);
}

static inline size_t number_field_size(unsigned field, uint64_t number) {
    return varint_size(TAG_VARINT(field)) + varint_size(number);
}

// Begins a field whose `size` bytes the caller writes next.
static inline void write_field_head(Writer *to, unsigned field, size_t size) {
    write_varint(to, TAG_BYTES(field));
    write_varint(to, size);
}

static inline void write_bytes_field(Writer *to, unsigned field, Span span) {
    write_field_head(to, field, span.size);
    write_span(to, span);
}

static inline size_t bytes_field_size(unsigned field, size_t size) {
    return varint_size(TAG_BYTES(field)) + varint_size(size) + size;
}

// The next four omit a field that is empty or zero, as protobuf does.

static inline void write_optional_number(Writer *to, unsigned field, uint64_t number) {
    if (number > 0) write_number_field(to, field, number);
}

static inline size_t optional_number_size(unsigned field, uint64_t number) {
    return number > 0 ? number_field_size(field, number) : 0;
}

static inline void write_optional_bytes(Writer *to, unsigned field, Span span) {
    if (span.size > 0) write_bytes_field(to, field, span);
}

static inline size_t optional_bytes_size(unsigned field, size_t size) {
    return size > 0 ? bytes_field_size(field, size) : 0;
}
