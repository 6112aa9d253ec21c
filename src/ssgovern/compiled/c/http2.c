// Receives and answers usual gRPC calls: the twins of `Http2Server.receive`, `send` and `end`.
//
// A usual call repeats the header block of the call before it, and has each message in a frame of
// its own. All other frames go to `_on_frame`, so the HPACK table is only ever changed in Python.
#include "twins.h"

#include "parse.h"

// `_OUR_WINDOW // 2` in transport/http2.py.
enum { UNRETURNED_BYTES_MAX = 1 << 19 };
// The items of `HeaderDecoder._last`.
enum { LAST_BLOCK, LAST_HEADERS, LAST_ITEMS };

// UNUSUAL means that nothing has changed, and FAILED that an exception is set.
typedef enum { FAILED, HANDLED, UNUSUAL } Handling;

static bool is_empty_text(PyObject *object) {
    return PyUnicode_CheckExact(object) && PyUnicode_GetLength(object) == 0;
}

static bool is_server(PyObject *server) {
    return is_a(server, &Http2Server.class) && PyDict_CheckExact(get(server, Http2Server._calls)) &&
           PyList_CheckExact(get(server, Http2Server._output));
}

// --- receiving -------------------------------------------------------------------------------

// Returns the borrowed headers of a gRPC call that repeats the last block, or NULL.
static PyObject *repeated_headers(PyObject *decoder, Span block) {
    if (!is_a(decoder, &HeaderDecoder.class)) return NULL;
    PyObject *last = get(decoder, HeaderDecoder._last);
    Span known, type, start, grpc = SPAN_OF("application/grpc");
    if (!is_tuple_of(last, LAST_ITEMS) || !as_span(PyTuple_GetItem(last, LAST_BLOCK), &known) ||
        !span_equals(known, block)) {
        return NULL;
    }
    PyObject *headers = PyTuple_GetItem(last, LAST_HEADERS);
    PyObject *value = PyDict_GetItem(headers, shared.CONTENT_TYPE);
    bool is_grpc = value != NULL && as_span(value, &type) && read_span(&type, grpc.size, &start) &&
                   span_equals(start, grpc);
    return is_grpc ? headers : NULL;
}

static Handling open_call(PyObject *server, const Http2Frame *frame, PyObject *id) {
    PyObject *calls = get(server, Http2Server._calls);
    uint64_t last_id, calls_max, block_bytes_max;
    Span block;
    if (!read_limit(names.GRPC_CALLS_MAX, &calls_max) ||
        !read_limit(names.GRPC_HEADER_BYTES_MAX, &block_bytes_max)) {
        return FAILED;
    }
    if (!parse_header_block(frame, &block) || block.size > block_bytes_max ||
        !as_number(get(server, Http2Server._last_id), &last_id) || frame->stream <= last_id ||
        get(server, Http2Server._is_leaving) != Py_False ||
        !is_empty_text(get(server, Http2Server._refusal)) ||
        (uint64_t)PyDict_Size(calls) >= calls_max) {
        return UNUSUAL;
    }
    OWNED headers = Py_XNewRef(repeated_headers(get(server, Http2Server._decoder), block));
    PyObject *path = headers == NULL ? NULL : PyDict_GetItem(headers, shared.PATH);
    PyObject *agent = path == NULL ? NULL : PyDict_GetItem(headers, shared.USER_AGENT);
    if (agent == NULL) return UNUSUAL;

    OWNED zero = new_number(0);
    OWNED input = PyByteArray_FromStringAndSize(NULL, 0);
    OWNED reason = new_text(SPAN_OF(""));
    if (zero == NULL || input == NULL || reason == NULL) return FAILED;
    OWNED call =
        NEW(GrpcCall, id, path, zero, input, zero, Py_None, Py_None, Py_True, Py_False, Py_False,
            Py_False, reason);
    if (call == NULL || PyDict_SetItem(calls, id, call) < 0) return FAILED;
    set(server, Http2Server._last_id, id);
    set(server, Http2Server.user_agent, agent);
    OWNED on_call = Py_NewRef(get(server, Http2Server._on_call));
    if (on_call == Py_None) return HANDLED;
    return drop_result(PyObject_CallFunctionObjArgs(on_call, call, headers, NULL)) ? HANDLED
                                                                                   : FAILED;
}

// Whether more bytes can be received without a WINDOW_UPDATE.
static bool is_within_window(PyObject *unreturned, size_t size) {
    uint64_t bytes;
    return as_number(unreturned, &bytes) && bytes + size < UNRETURNED_BYTES_MAX;
}

static bool is_between_messages(PyObject *call) {
    return call != NULL && is_a(call, &GrpcCall.class) &&
           get(call, GrpcCall.has_input) == Py_True &&
           PyByteArray_CheckExact(get(call, GrpcCall.input)) &&
           PyByteArray_Size(get(call, GrpcCall.input)) == 0;
}

static bool add_input(PyObject *inputs, PyObject *call, PyObject *message) {
    OWNED input = message == NULL ? NULL : PyTuple_Pack(2, call, message);
    return input != NULL && PyList_Append(inputs, input) == 0;
}

static Handling
read_message(PyObject *server, const Http2Frame *frame, PyObject *id, PyObject *inputs) {
    OWNED call = Py_XNewRef(PyDict_GetItem(get(server, Http2Server._calls), id));
    size_t size = frame->payload.size;
    uint64_t bytes_max;
    Span body;
    if (!parse_grpc_message(frame, &body) || !is_between_messages(call) ||
        !as_number(get(server, Http2Server._message_bytes_max), &bytes_max) ||
        (body.size > bytes_max && get(server, Http2Server._on_call) == Py_None) ||
        !is_within_window(get(server, Http2Server._unreturned), size) ||
        !is_within_window(get(call, GrpcCall.unreturned), size)) {
        return UNUSUAL;
    }
    OWNED message = new_bytes(body);
    if (!add_input(inputs, call, message)) return FAILED;
    if (!add_to_slot(server, Http2Server._unreturned, (int64_t)size)) return FAILED;
    set(call, GrpcCall.is_compressed, Py_False);
    if (frame->flags != HTTP2_END_STREAM) {
        return add_to_slot(call, GrpcCall.unreturned, (int64_t)size) ? HANDLED : FAILED;
    }
    set(call, GrpcCall.has_input, Py_False);
    return add_input(inputs, call, Py_None) ? HANDLED : FAILED;
}

static bool handle_frame(PyObject *server, const Http2Frame *frame, PyObject *inputs) {
    OWNED id = new_number(frame->stream);
    if (id == NULL) return false;
    Handling handling = UNUSUAL;
    if (get(server, Http2Server._block) == Py_None) {
        if (frame->kind == HTTP2_HEADERS) handling = open_call(server, frame, id);
        if (frame->kind == HTTP2_DATA) handling = read_message(server, frame, id, inputs);
    }
    if (handling != UNUSUAL) return handling == HANDLED;
    OWNED kind = new_number(frame->kind);
    OWNED flags = new_number(frame->flags);
    OWNED payload = new_bytes(frame->payload);
    return kind != NULL && flags != NULL && payload != NULL &&
           PERFORM(server, names._on_frame, kind, flags, id, payload, inputs);
}

PyObject *twin_receive_http2(PyObject *server, PyObject *const *arguments) {
    Span received, earlier;
    Http2Frame frame;
    if (!is_server(server) || !as_span(arguments[0], &received) ||
        get(server, Http2Server.has_preface) != Py_True ||
        !as_span(get(server, Http2Server._input), &earlier) || earlier.size > 0) {
        return DECLINED;
    }
    for (Span rest = received; rest.size > 0;) {
        if (!parse_http2_frame(&rest, &frame)) return DECLINED;
    }
    OWNED inputs = PyList_New(0);
    if (inputs == NULL) return NULL;
    while (parse_http2_frame(&received, &frame)) {
        if (!handle_frame(server, &frame, inputs)) return NULL;
    }
    bool is_blocked = !is_empty_dict(get(server, Http2Server._blocked));
    return is_blocked && !PERFORM(server, names._drain_blocked) ? NULL : Py_NewRef(inputs);
}

// --- sending ---------------------------------------------------------------------------------

// Whether a call is in progress, and has never had to wait for flow control.
static bool as_flowing(PyObject *server, PyObject *call, uint64_t *stream) {
    return is_server(server) && is_a(call, &GrpcCall.class) &&
           get(call, GrpcCall.is_reset) == Py_False && get(call, GrpcCall.status) == Py_None &&
           get(call, GrpcCall.output) == Py_None && as_number(get(call, GrpcCall.id), stream) &&
           *stream <= INT32_MAX;
}

static bool add_frame(PyObject *server, Http2Frame frame) {
    Writer to;
    OWNED encoded = new_unwritten(HTTP2_HEAD_BYTES + frame.payload.size, &to);
    if (encoded == NULL) return false;
    write_big_endian(&to, 3, frame.payload.size);
    write_big_endian(&to, 1, frame.kind);
    write_big_endian(&to, 1, frame.flags);
    write_big_endian(&to, 4, frame.stream);
    write_span(&to, frame.payload);
    return PyList_Append(get(server, Http2Server._output), written(encoded, to)) == 0;
}

PyObject *twin_send_grpc(PyObject *server, PyObject *const *arguments) {
    PyObject *call = arguments[0];
    uint64_t stream, window, call_window;
    Span message, block;
    if (!as_flowing(server, call, &stream) || !as_span(arguments[1], &message) ||
        !as_span(shared.RESPONSE_HEADERS, &block)) {
        return DECLINED;
    }
    OWNED room = PyNumber_Add(get(server, Http2Server._initial_window), get(call, GrpcCall.credit));
    if (room == NULL) return NULL;
    if (!as_number(room, &call_window) || !as_number(get(server, Http2Server._window), &window) ||
        message.size > call_window || message.size > window ||
        message.size > HTTP2_FRAME_BYTES_MAX) {
        return DECLINED;
    }
    if (get(call, GrpcCall.has_headers) == Py_False) {
        set(call, GrpcCall.has_headers, Py_True);
        Http2Frame head = {HTTP2_HEADERS, HTTP2_END_HEADERS, stream, block};
        if (!add_frame(server, head)) return NULL;
    }
    bool is_sent = add_to_slot(server, Http2Server._window, -(int64_t)message.size) &&
                   add_to_slot(call, GrpcCall.credit, -(int64_t)message.size) &&
                   add_frame(server, (Http2Frame){HTTP2_DATA, 0, stream, message});
    return is_sent ? NONE : NULL;
}

PyObject *twin_end_grpc(PyObject *server, PyObject *const *arguments) {
    PyObject *call = arguments[0], *trailers = PyDict_GetItem(shared.TRAILERS, arguments[1]);
    Http2Frame frame = {HTTP2_HEADERS, HTTP2_END_HEADERS | HTTP2_END_STREAM, 0, {0}};
    if (!as_flowing(server, call, &frame.stream) || get(call, GrpcCall.has_headers) != Py_True ||
        get(call, GrpcCall.has_input) != Py_False || trailers == NULL ||
        !as_span(trailers, &frame.payload)) {
        return DECLINED;
    }
    PyObject *calls = get(server, Http2Server._calls), *id = get(call, GrpcCall.id);
    if (PyDict_GetItem(calls, id) != call) return DECLINED;
    set(call, GrpcCall.status, arguments[1]);
    return PyDict_DelItem(calls, id) == 0 && add_frame(server, frame) ? NONE : NULL;
}
