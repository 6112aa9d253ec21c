// Opens and writes the envelope of Nacos's messages, and answers health checks: the twins in
// protocols/nacos/grpc/.
#include "twins.h"

#include "parse.h"

// The longest name whose field still has a length of one byte.
enum { TYPE_BYTES_MAX = 125 };

static bool add_header(PyObject *headers, Pair header) {
    OWNED spelled = new_text(header.key);
    OWNED name = spelled == NULL ? NULL : CALL(spelled, names.lower);
    OWNED value = name == NULL ? NULL : new_text(header.value);
    return value != NULL && PyDict_SetItem(headers, name, value) == 0;
}

PyObject *twin_open_envelope(PyObject *self, PyObject *const *arguments) {
    Span message;
    NacosEnvelope envelope;
    if (!as_span(arguments[0], &message) || !parse_envelope(message, &envelope)) return DECLINED;
    OWNED type = new_text(envelope.type);
    OWNED body = new_bytes(envelope.body);
    OWNED client_ip = new_text(envelope.client_ip);
    OWNED headers = PyDict_New();
    if (type == NULL || body == NULL || client_ip == NULL || headers == NULL) return NULL;
    for (size_t i = 0; i < envelope.header_count; i++) {
        if (!add_header(headers, envelope.headers[i])) return NULL;
    }
    return PyTuple_Pack(4, type, body, client_ip, headers);
}

static PyObject *new_payload(Span type, Span body) {
    size_t metadata_bytes = bytes_field_size(METADATA_TYPE, type.size);
    size_t body_bytes = bytes_field_size(BODY_VALUE, body.size);
    size_t size = bytes_field_size(ENVELOPE_METADATA, metadata_bytes) +
                  bytes_field_size(ENVELOPE_BODY, body_bytes);
    Writer to;
    PyObject *message = new_unwritten(GRPC_PREFIX_BYTES + size, &to);
    if (message == NULL) return NULL;
    write_big_endian(&to, GRPC_PREFIX_BYTES, size);
    write_field_head(&to, ENVELOPE_METADATA, metadata_bytes);
    write_bytes_field(&to, METADATA_TYPE, type);
    write_field_head(&to, ENVELOPE_BODY, body_bytes);
    write_bytes_field(&to, BODY_VALUE, body);
    return written(message, to);
}

PyObject *twin_write_payload(PyObject *self, PyObject *const *arguments) {
    Span type, body;
    if (!as_utf8(arguments[0], &type) || type.size > TYPE_BYTES_MAX ||
        !as_span(arguments[1], &body) || body.size > INT32_MAX) {
        return DECLINED;
    }
    return new_payload(type, body);
}

PyObject *twin_answer_health_check(PyObject *requests, PyObject *const *arguments) {
    Span message, id;
    if (arguments[2] != Py_True || !as_span(arguments[0], &message) ||
        !parse_health_check(message, &id)) {
        return DECLINED;
    }
    OWNED context = PyObject_GetAttr(requests, names._context);
    if (context == NULL || !PERFORM(context, names.count, shared.SUCCESS)) return NULL;
    uint8_t json[64 + REQUEST_ID_CAPACITY];
    Writer to = {json, sizeof json};
    write_span(&to, SPAN_OF("{\"resultCode\":200,\"errorCode\":0,\"success\":true"));
    if (id.size > 0) {
        write_span(&to, SPAN_OF(",\"requestId\":\""));
        write_span(&to, id);
        write_span(&to, SPAN_OF("\""));
    }
    write_span(&to, SPAN_OF("}"));
    return new_payload(SPAN_OF("HealthCheckResponse"), (Span){json, sizeof json - to.room});
}
