// Renews a session when a read holds one heartbeat and nothing else, as most reads of a node do:
// the twin of `NativeConnection.handle`.
#include "twins.h"

#include "frames.h"

static bool is_lone_heartbeat(PyObject *connection, PyObject *received, Frame *frame) {
    Span bytes, unread;
    return as_span(received, &bytes) && bytes.size == FRAME_HEADER_BYTES &&
           parse_frame(&bytes, 0, frame) && frame->type == TYPE_HEARTBEAT &&
           (frame->kind == KIND_PUSH || frame->kind == KIND_REQUEST) &&
           is_a(connection, &NativeConnection.class) &&
           as_unread(get(connection, NativeConnection._reader), &unread) && unread.size == 0;
}

static bool has_session(PyObject *connection) {
    PyObject *session = get(connection, NativeConnection.session);
    return is_a(session, &ServerSession.class) &&
           get(session, ServerSession.connection) == connection &&
           get(connection, NativeConnection.transport) != Py_None;
}

// Whether the usual response is due, and no other has to be sent before it.
static bool is_answered_at_once(PyObject *connection) {
    PyObject *session = get(connection, NativeConnection.session);
    PyObject *output = get(connection, NativeConnection._output);
    uint64_t quiet_ms;
    return as_number(get(session, ServerSession.quiet_ms), &quiet_ms) && quiet_ms == 0 &&
           PyList_CheckExact(output) && PyList_Size(output) == 0 &&
           get(connection, NativeConnection._write_paused) == Py_False;
}

static bool renew(PyObject *host, PyObject *session) {
    OWNED registry = PyObject_GetAttr(host, names.registry);
    OWNED sessions = registry == NULL ? NULL : PyObject_GetAttr(registry, names.sessions);
    OWNED now_ms = sessions == NULL ? NULL : CALL(host, names.now_ms);
    return now_ms != NULL && PERFORM(sessions, names.touch, session, now_ms) &&
           add_to_attribute(host, names.heartbeats, 1);
}

static bool answer(PyObject *host, PyObject *transport, uint64_t request_id) {
    OWNED response = PyObject_GetAttr(host, names.heartbeat_body);
    Span body;
    if (response == NULL || !as_span(response, &body)) return raise_unexpected(response);
    OWNED frame = new_response_frame(TYPE_HEARTBEAT, request_id, body);
    return frame != NULL && PERFORM(transport, names.write, frame);
}

PyObject *twin_receive_heartbeat(PyObject *connection, PyObject *const *arguments) {
    Frame frame;
    if (!is_lone_heartbeat(connection, arguments[0], &frame)) return DECLINED;
    if (!has_session(connection) || !is_answered_at_once(connection)) return DECLINED;

    OWNED transport = Py_NewRef(get(connection, NativeConnection.transport));
    OWNED host = Py_NewRef(get(connection, NativeConnection.host));
    OWNED session = Py_NewRef(get(connection, NativeConnection.session));
    OWNED is_closing = CALL(transport, names.is_closing);
    if (is_closing == NULL) return NULL;
    if (is_closing != Py_False) return DECLINED;

    if (!renew(host, session)) return NULL;
    if (frame.kind == KIND_REQUEST && !answer(host, transport, frame.request_id)) return NULL;
    return NONE;
}
