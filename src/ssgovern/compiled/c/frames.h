// Frames as Python objects: the C side of wire/frames.py.
#pragma once

#include "objects.h"
#include "parse.h"

// Finds the bytes that a FrameReader has not parsed yet. The span is valid only until Python code
// runs, which may resize a bytearray.
static inline bool as_unread(PyObject *reader, Span *unread) {
    if (!is_a(reader, &FrameReader.class)) return false;
    PyObject *buffer = get(reader, FrameReader._buffer);
    if (PyByteArray_CheckExact(buffer)) {
        *unread = (Span){(uint8_t *)PyByteArray_AsString(buffer), (size_t)PyByteArray_Size(buffer)};
    } else if (!as_span(buffer, unread)) {
        return false;
    }
    uint64_t offset;
    Span consumed;
    return as_number(get(reader, FrameReader._offset), &offset) &&
           read_span(unread, offset, &consumed);
}

// `frames.encode_frame`.
static inline PyObject *new_response_frame(uint64_t type, uint64_t request_id, Span body) {
    Writer to;
    PyObject *frame = new_unwritten(FRAME_HEADER_BYTES + body.size, &to);
    if (frame == NULL) return NULL;
    write_big_endian(&to, FRAME_LENGTH_BYTES, FRAME_HEADER_BYTES - FRAME_LENGTH_BYTES + body.size);
    write_big_endian(&to, 1, KIND_RESPONSE);
    write_big_endian(&to, 1, 0);
    write_big_endian(&to, 2, type);
    write_big_endian(&to, 4, request_id);
    write_span(&to, body);
    return written(frame, to);
}
