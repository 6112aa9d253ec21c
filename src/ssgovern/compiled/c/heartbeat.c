// Renews a session when a read holds one heartbeat and nothing else, as most reads of a node do:
// the twin of `NativeConnection.handle`.
#include "twins.h"

#include <string.h>

#include "frames.h"
#include "heartbeat.h"
#include "sockets.h"

// `connection._ONLY_FOLLOWS`.
static const uint8_t ONLY_FOLLOWS[] = {0x08, 0x01};

static bool is_lone_heartbeat(PyObject *connection, Span bytes, Frame *frame) {
    Span unread;
    return parse_frame(&bytes, sizeof ONLY_FOLLOWS, frame) && bytes.size == 0 &&
           frame->type == TYPE_HEARTBEAT &&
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

// Whether no other response has to be sent first.
static bool is_answered_at_once(PyObject *connection) {
    PyObject *output = get(connection, NativeConnection._output);
    return PyList_CheckExact(output) && PyList_Size(output) == 0 &&
           get(connection, NativeConnection._write_paused) == Py_False;
}

// Whether the heartbeat asks for the interval that its session already has. Returns -1 with an
// exception set if the host has no `quiet_ms`.
static int keeps_interval(PyObject *connection, Span body) {
    PyObject *session = get(connection, NativeConnection.session);
    uint64_t quiet_ms, granted_ms;
    if (!as_number(get(session, ServerSession.quiet_ms), &quiet_ms)) return 0;
    if (quiet_ms == 0) return body.size == 0;
    if (body.size != sizeof ONLY_FOLLOWS || memcmp(body.at, ONLY_FOLLOWS, body.size) != 0) return 0;
    OWNED granted = PyObject_GetAttr(get(connection, NativeConnection.host), names.quiet_ms);
    return granted == NULL ? -1 : as_number(granted, &granted_ms) && granted_ms == quiet_ms;
}

int find_usual_heartbeat(PyObject *connection, Span received, Frame *frame) {
    if (!is_lone_heartbeat(connection, received, frame)) return 0;
    if (!has_session(connection) || !is_answered_at_once(connection)) return 0;
    int is_kept = frame->kind == KIND_PUSH ? 1 : keeps_interval(connection, frame->body);
    if (is_kept <= 0) return is_kept;
    OWNED transport = Py_NewRef(get(connection, NativeConnection.transport));
    OWNED is_closing = CALL(transport, names.is_closing);
    return is_closing == NULL ? -1 : is_closing == Py_False;
}

bool renew_session(PyObject *connection) {
    OWNED host = Py_NewRef(get(connection, NativeConnection.host));
    OWNED session = Py_NewRef(get(connection, NativeConnection.session));
    OWNED registry = PyObject_GetAttr(host, names.registry);
    OWNED sessions = registry == NULL ? NULL : PyObject_GetAttr(registry, names.sessions);
    OWNED now_ms = sessions == NULL ? NULL : CALL(host, names.now_ms);
    return now_ms != NULL && PERFORM(sessions, names.touch, session, now_ms) &&
           add_to_attribute(host, names.heartbeats, 1);
}

bool answer_heartbeat(PyObject *connection, const Frame *frame) {
    if (frame->kind == KIND_PUSH) return true;
    OWNED transport = Py_NewRef(get(connection, NativeConnection.transport));
    PyObject *name = frame->body.size == 0 ? names.heartbeat_body : names.quiet_heartbeat_body;
    OWNED response = PyObject_GetAttr(get(connection, NativeConnection.host), name);
    Span body;
    if (response == NULL || !as_span(response, &body)) return raise_unexpected(response);
    OWNED encoded = new_response_frame(TYPE_HEARTBEAT, frame->request_id, body);
    return encoded != NULL && write_frame(connection, transport, encoded);
}

PyObject *twin_receive_heartbeat(PyObject *connection, PyObject *const *arguments) {
    Span received;
    Frame frame;
    if (!as_span(arguments[0], &received)) return DECLINED;
    int is_usual = find_usual_heartbeat(connection, received, &frame);
    if (is_usual <= 0) return is_usual < 0 ? NULL : DECLINED;
    return renew_session(connection) && answer_heartbeat(connection, &frame) ? NONE : NULL;
}
