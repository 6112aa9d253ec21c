// Sends a change of one frame to many subscribers: the twin of `PushService.deliver_all`.
//
// Subscribers that are not up to date, or cannot be written to, go to `PushService.deliver`.
#include "twins.h"

#include "sockets.h"

// Prefetches the next subscriber's objects, and the subscriber after it, which points to its own.
static void prefetch_after(PyObject *subscribers, Py_ssize_t index) {
    if (index + 2 >= PyList_Size(subscribers)) return;
    prefetch(PyList_GetItem(subscribers, index + 2), LARGE_OBJECT_BYTES);
    PyObject *next = PyList_GetItem(subscribers, index + 1);
    if (!is_a(next, &NativeConnection.class)) return;
    prefetch(get(next, NativeConnection.behind), SMALL_OBJECT_BYTES);
    prefetch(get(next, NativeConnection.descriptor), SMALL_OBJECT_BYTES);
    prefetch(get(next, NativeConnection.transport), LARGE_OBJECT_BYTES);
}

// The conditions of `deliver` and `NativeConnection.can_push`, except for `is_closing`.
static bool is_up_to_date(PyObject *subscriber, PyObject *unsent_frames) {
    return is_a(subscriber, &NativeConnection.class) &&
           is_empty_dict(get(subscriber, NativeConnection.behind)) &&
           PyDict_Contains(unsent_frames, subscriber) == 0 &&
           get(subscriber, NativeConnection._write_paused) == Py_False &&
           get(subscriber, NativeConnection.transport) != Py_None;
}

static bool deliver(
    PyObject *service, PyObject *subscriber, PyObject *unsent_frames, PyObject *change,
    PyObject *frames, PyObject *frame
) {
    if (is_up_to_date(subscriber, unsent_frames)) {
        OWNED transport = Py_NewRef(get(subscriber, NativeConnection.transport));
        OWNED is_closing = CALL(transport, names.is_closing);
        if (is_closing == NULL) return false;
        if (is_closing == Py_False) {
            return add_to_attribute(service, names.pushes, 1) &&
                   write_frame(subscriber, transport, frame);
        }
    }
    return PERFORM(service, names.deliver, subscriber, change, frames);
}

PyObject *twin_deliver_all(PyObject *service, PyObject *const *arguments) {
    PyObject *subscribers = arguments[0], *change = arguments[1], *frames = arguments[2];
    if (!PyList_CheckExact(subscribers)) return DECLINED;
    if (!PyList_CheckExact(frames) || PyList_Size(frames) != 1) return DECLINED;
    OWNED unsent_frames = PyObject_GetAttr(service, names._unsent_frames);
    if (unsent_frames == NULL) return NULL;
    if (!PyDict_CheckExact(unsent_frames)) return DECLINED;

    OWNED frame = Py_NewRef(PyList_GetItem(frames, 0));
    for (Py_ssize_t i = 0; i < PyList_Size(subscribers); i++) {
        prefetch_after(subscribers, i);
        OWNED subscriber = Py_NewRef(PyList_GetItem(subscribers, i));
        if (!deliver(service, subscriber, unsent_frames, change, frames, frame)) return NULL;
    }
    return NONE;
}
