// Reads the parked sockets that are ready: the twin of `Parking._read`.
#include "twins.h"

#include <poll.h>
#include <sys/socket.h>

#include "heartbeat.h"
#include "sockets.h"

// The items of an event of `epoll.poll`.
enum { READY_DESCRIPTOR, READY_EVENTS, READY_ITEMS };
enum { READ_BYTES = 512, TYPE_OFFSET = 6 };

// `parking.is_idle_read`.
static bool is_idle_read(Span received) {
    if (received.size >= READ_BYTES) return false;
    do {
        Span header = received, skipped;
        uint64_t length, type;
        if (!read_big_endian(&header, FRAME_LENGTH_BYTES, &length) ||
            !read_span(&header, TYPE_OFFSET - FRAME_LENGTH_BYTES, &skipped) ||
            !read_big_endian(&header, 2, &type) ||
            (type != TYPE_HEARTBEAT && type != TYPE_APPLIED) ||
            !read_span(&received, FRAME_LENGTH_BYTES + length, &skipped)) {
            return false;
        }
    } while (received.size > 0);
    return true;
}

// Whether an item of `ready` is a descriptor and its events.
static bool as_event(PyObject *item, uint64_t *descriptor, uint64_t *events) {
    return is_tuple_of(item, READY_ITEMS) &&
           as_number(PyTuple_GetItem(item, READY_DESCRIPTOR), descriptor) &&
           *descriptor <= INT_MAX && as_number(PyTuple_GetItem(item, READY_EVENTS), events);
}

// Consecutive usual heartbeats. They share the time that Python has recorded for the first one.
typedef struct {
    PyObject *host, *heard_ms; // owned; NULL between batchs
    int64_t uncounted;
} RequestBatch;

static void clear_batch(RequestBatch *batch) {
    Py_CLEAR(batch->host);
    Py_CLEAR(batch->heard_ms);
    batch->uncounted = 0;
}

static bool end_batch(RequestBatch *batch) {
    bool is_counted =
        batch->uncounted == 0 || add_to_attribute(batch->host, names.heartbeats, batch->uncounted);
    clear_batch(batch);
    return is_counted;
}

static bool renew_in_batch(RequestBatch *batch, PyObject *connection) {
    OWNED session = Py_NewRef(get(connection, NativeConnection.session));
    if (batch->host == get(connection, NativeConnection.host)) {
        set(session, ServerSession.last_heard_ms, batch->heard_ms);
        batch->uncounted++;
        return true;
    }
    if (!end_batch(batch) || !renew_session(connection)) return false;
    batch->host = Py_NewRef(get(connection, NativeConnection.host));
    batch->heard_ms = Py_NewRef(get(session, ServerSession.last_heard_ms));
    return true;
}

static bool read_one(
    PyObject *parking, RequestBatch *batch, PyObject *connection, int descriptor, uint64_t events
) {
    if (is_a(connection, &NativeConnection.class)) {
        prefetch(get(connection, NativeConnection._output), SMALL_OBJECT_BYTES);
        prefetch(get(connection, NativeConnection._reader), SMALL_OBJECT_BYTES);
        prefetch(get(connection, NativeConnection.session), LARGE_OBJECT_BYTES);
        prefetch(get(connection, NativeConnection.transport), LARGE_OBJECT_BYTES);
    }
    uint8_t buffer[READ_BYTES];
    // POLLIN equals EPOLLIN, which only Linux defines.
    ssize_t size = events == POLLIN ? recv(descriptor, buffer, sizeof buffer, 0) : 0;
    Span bytes = {buffer, size < 0 ? 0 : (size_t)size};

    Frame frame;
    int is_usual = find_usual_heartbeat(connection, bytes, &frame);
    if (is_usual > 0) {
        return renew_in_batch(batch, connection) && answer_heartbeat(connection, &frame);
    }
    if (is_usual < 0 || !end_batch(batch)) return false;
    if (!is_idle_read(bytes) && !PERFORM(parking, names.unpark, connection)) return false;
    if (bytes.size == 0) return true;
    OWNED received = new_bytes(bytes);
    return received != NULL && PERFORM(connection, names.handle, received);
}

PyObject *twin_read_parked(PyObject *parking, PyObject *const *arguments) {
    OWNED parked = PyObject_GetAttr(parking, names._parked);
    if (parked == NULL) return NULL;
    if (!PyDict_CheckExact(parked) || !PyList_CheckExact(arguments[0])) return DECLINED;
    OWNED ready = PyList_AsTuple(arguments[0]);
    if (ready == NULL) return NULL;

    uint64_t descriptor, events;
    for (Py_ssize_t i = 0; i < PyTuple_Size(ready); i++) {
        PyObject *item = PyTuple_GetItem(ready, i);
        if (!as_event(item, &descriptor, &events)) return DECLINED;
        PyObject *connection = PyDict_GetItem(parked, PyTuple_GetItem(item, READY_DESCRIPTOR));
        if (connection != NULL) prefetch(connection, LARGE_OBJECT_BYTES);
    }
    __attribute__((cleanup(clear_batch))) RequestBatch batch = {0};
    for (Py_ssize_t i = 0; i < PyTuple_Size(ready); i++) {
        PyObject *item = PyTuple_GetItem(ready, i);
        OWNED connection =
            Py_XNewRef(PyDict_GetItem(parked, PyTuple_GetItem(item, READY_DESCRIPTOR)));
        if (connection == NULL || !as_event(item, &descriptor, &events)) continue;
        if (!read_one(parking, &batch, connection, (int)descriptor, events)) return NULL;
    }
    return end_batch(&batch) ? NONE : NULL;
}
