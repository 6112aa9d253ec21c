// The socket of a NativeConnection, for twins that handle thousands of connections in a row.
#pragma once

#include "objects.h"

// Has the effect of `transport.write(frame)` on the connection's transport, which is not closing.
bool write_frame(PyObject *connection, PyObject *transport, PyObject *frame);

// Starts loading an object's first bytes, so that a system call hides the cache misses.
static inline void prefetch(const PyObject *object, size_t size) {
    enum { CACHE_LINE_BYTES = 64 };
    for (size_t at = 0; at < size; at += CACHE_LINE_BYTES)
        __builtin_prefetch((const void *)((uintptr_t)object + at));
}

// The part of a small and of a large object that twins and transports use.
enum { SMALL_OBJECT_BYTES = 64, LARGE_OBJECT_BYTES = 256 };
