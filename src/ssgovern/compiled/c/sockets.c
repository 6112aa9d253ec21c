// Writes to sockets without TLS directly: `send` skips the transport's buffer and the kernel's file
// layer, both of which are rarely in the cache.
#include "sockets.h"

#include <errno.h>
#include <sys/socket.h>

// Whether the transport's own write will meet this error too, or else needs to know nothing of it.
static bool is_repeatable(int error) {
    return error == EAGAIN || error == EINTR || error == ENOBUFS || error == ENOMEM ||
           error == EPIPE || error == ECONNRESET;
}

bool write_frame(PyObject *connection, PyObject *transport, PyObject *frame) {
    uint64_t descriptor, buffered_bytes;
    Span unsent, sent;
    if (!as_number(get(connection, NativeConnection.descriptor), &descriptor) ||
        descriptor > INT_MAX || !as_span(frame, &unsent)) {
        return PERFORM(transport, names.write, frame);
    }
    OWNED buffered = CALL(transport, names.get_write_buffer_size);
    if (buffered == NULL) return false;
    if (!as_number(buffered, &buffered_bytes) || buffered_bytes != 0) {
        return PERFORM(transport, names.write, frame);
    }

    ssize_t size = send((int)descriptor, unsent.at, unsent.size, 0);
    // The kernel reports a timeout only once. The transport would see a broken pipe instead, which
    // counts as evidence that the client has exited.
    if (size < 0 && !is_repeatable(errno)) return PERFORM(connection, names.abort);
    if (size > 0 && read_span(&unsent, (uint64_t)size, &sent) && unsent.size == 0) return true;
    OWNED rest = new_bytes(unsent);
    return rest != NULL && PERFORM(transport, names.write, rest);
}
