// Reads the fields of OTLP spans: the twin of capabilities/telemetry/ingest/span_fields.py.
#include "twins.h"

#include "parse.h"

enum { SPAN_KIND_SERVER = 2, SPAN_KIND_CONSUMER = 5 };
enum { KEYS_CAPACITY = 64, NAMING_BYTES_CAPACITY = 4096 };

// The keys of the attributes that name a call.
typedef struct {
    Span keys[KEYS_CAPACITY];
    Py_ssize_t count;
} Keys;

static bool as_keys(PyObject *texts, Keys *wanted) {
    if (!PyTuple_CheckExact(texts)) return false;
    wanted->count = PyTuple_Size(texts);
    for (Py_ssize_t i = 0; i < wanted->count; i++) {
        if (i == KEYS_CAPACITY || !as_utf8(PyTuple_GetItem(texts, i), &wanted->keys[i])) {
            return false;
        }
    }
    return true;
}

static bool is_among(Span key, const Keys *wanted) {
    for (Py_ssize_t i = 0; i < wanted->count; i++) {
        if (span_equals(key, wanted->keys[i])) return true;
    }
    return false;
}

// Copies the wanted attributes of a parsed span. Returns false if they do not fit.
static bool copy_attributes(Span encoded, const Keys *wanted, Writer *to) {
    for (Span field, key; parse_next_attribute(&encoded, &field, &key);) {
        if (!is_among(key, wanted)) continue;
        if (field.size > to->room) return false;
        write_span(to, field);
    }
    return true;
}

static PyObject *fields_of(PyObject *encoding, const Keys *incoming, const Keys *outgoing) {
    Span encoded;
    OtlpSpan span;
    if (!as_span(encoding, &encoded) || !parse_otlp_span(encoded, &span)) return DECLINED;
    uint8_t naming[NAMING_BYTES_CAPACITY];
    Writer to = {naming, sizeof naming};
    if (span.kind >= SPAN_KIND_SERVER && span.kind <= SPAN_KIND_CONSUMER &&
        !copy_attributes(encoded, span.kind == SPAN_KIND_SERVER ? incoming : outgoing, &to)) {
        return DECLINED;
    }
    OWNED name = new_text(span.name);
    if (name == NULL) {
        if (!PyErr_ExceptionMatches(PyExc_UnicodeDecodeError)) return NULL;
        PyErr_Clear();
        return DECLINED;
    }
    long long start_us = (long long)(span.start_ns / 1000);
    return Py_BuildValue(
        "LLLLLLOiOy#", (long long)span.trace_hi, (long long)span.trace_lo, (long long)span.id,
        (long long)span.parent, start_us, (long long)(span.end_ns / 1000) - start_us, name,
        (int)span.kind, boolean(span.has_failed), (const char *)naming,
        (Py_ssize_t)(sizeof naming - to.room)
    );
}

PyObject *twin_fields_of_spans(PyObject *self, PyObject *const *arguments) {
    Keys incoming, outgoing;
    bool is_usual = PyList_CheckExact(arguments[0]) && as_keys(shared.INCOMING_KEYS, &incoming) &&
                    as_keys(shared.OUTGOING_KEYS, &outgoing);
    if (!is_usual) return DECLINED;
    // A tuple, because an allocation may run Python code that changes the list.
    OWNED encodings = PyList_AsTuple(arguments[0]);
    OWNED found = PyList_New(0);
    if (encodings == NULL || found == NULL) return NULL;
    for (Py_ssize_t i = 0; i < PyTuple_Size(encodings); i++) {
        OWNED fields = fields_of(PyTuple_GetItem(encodings, i), &incoming, &outgoing);
        if (fields == Py_NotImplemented) return DECLINED;
        if (fields == NULL || PyList_Append(found, fields) < 0) return NULL;
    }
    return Py_NewRef(found);
}
