// Sorts OTLP spans into groups: the twin of collector/ingest/span_groups.py.
#include "twins.h"

#include "cells.h"
#include "parse.h"

enum { SPAN_KIND_SERVER = 2, SPAN_KIND_CONSUMER = 5 };
enum { KEYS_CAPACITY = 64, NAMING_BYTES_CAPACITY = 4096 };
enum { GROUP_NUMBERS, GROUP_NAMES, GROUP_ENCODINGS, GROUP_HISTOGRAM, GROUP_JOINED };
enum { CELL_MIN = -320, CELL_MAX = 272 };

// As in collector/ingest/batch.py.
static const uint64_t INTERVAL_S = 10, DURATION_US_MAX = 86400000000;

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

// The state of one call of the twin.
typedef struct {
    Keys incoming, outgoing;
    uint64_t earliest_us, latest_us, unjoined, name_chars_max;
    PyObject *groups;
    // For each cell, the last histogram key with that cell and its interval. Sharing the keys
    // saves three objects a span.
    PyObject *slots[CELL_MAX - CELL_MIN + 1];
    uint64_t intervals_s[CELL_MAX - CELL_MIN + 1];
} Grouping;

// Returns a borrowed reference to the group of a span, which is created if necessary.
static PyObject *group_of(PyObject *groups, const OtlpSpan *span, Span naming) {
    OWNED kind = new_number(span->kind);
    OWNED attributes = kind == NULL ? NULL : new_bytes(naming);
    if (attributes == NULL) return NULL;
    OWNED traits = PyTuple_Pack(3, kind, boolean(span->has_failed), attributes);
    if (traits == NULL) return NULL;
    PyObject *found = PyDict_GetItemWithError(groups, traits);
    if (found != NULL || PyErr_Occurred()) return found;
    OWNED group = Py_BuildValue("N[][]{}[]", PyByteArray_FromStringAndSize(NULL, 0));
    return group == NULL || PyDict_SetItem(groups, traits, group) < 0 ? NULL : group;
}

static bool extend(PyObject *bytearray, Span more) {
    Py_ssize_t size = PyByteArray_Size(bytearray);
    if (PyByteArray_Resize(bytearray, size + (Py_ssize_t)more.size) < 0) return false;
    Writer to = {(uint8_t *)PyByteArray_AsString(bytearray), (size_t)size + more.size};
    write_later(&to, (size_t)size);
    write_span(&to, more);
    return true;
}

// Returns a borrowed reference to the key of a call in a histogram.
static PyObject *slot_of(Grouping *grouping, uint64_t end_us, uint64_t duration_us) {
    uint64_t interval_s = end_us / (INTERVAL_S * 1000000) * INTERVAL_S;
    long cell = cell_of((double)(duration_us > 0 ? duration_us : 1) / 1e6);
    ASSERT(cell >= CELL_MIN && cell <= CELL_MAX);
    size_t i = (size_t)(cell - CELL_MIN);
    if (grouping->slots[i] == NULL || grouping->intervals_s[i] != interval_s) {
        Py_XDECREF(grouping->slots[i]);
        grouping->slots[i] = acyclic(Py_BuildValue("Ll", (long long)interval_s, cell));
        grouping->intervals_s[i] = interval_s;
    }
    return grouping->slots[i];
}

static bool count_call(PyObject *histogram, PyObject *slot) {
    if (slot == NULL) return false;
    PyObject *before = PyDict_GetItem(histogram, slot);
    OWNED after = PyLong_FromLong(before == NULL ? 1 : PyLong_AsLong(before) + 1);
    return after != NULL && PyDict_SetItem(histogram, slot, after) == 0;
}

// The spans of a group mostly have the same name, so the group's last one is used again.
static PyObject *new_name(PyObject *earlier, Span utf8, uint64_t chars_max) {
    Py_ssize_t count = PyList_Size(earlier);
    PyObject *last = count > 0 ? PyList_GetItem(earlier, count - 1) : NULL;
    Span known;
    if (last != NULL && as_utf8(last, &known) && span_equals(known, utf8)) return Py_NewRef(last);
    OWNED name = new_text(utf8);
    if (name != NULL) return PyUnicode_Substring(name, 0, (Py_ssize_t)chars_max);
    if (!PyErr_ExceptionMatches(PyExc_UnicodeDecodeError)) return NULL;
    PyErr_Clear();
    return DECLINED;
}

// Returns None if the span was added to its group.
static PyObject *add_span(PyObject *encoding, Grouping *grouping) {
    Span encoded;
    OtlpSpan span;
    if (!as_span(encoding, &encoded) || !parse_otlp_span(encoded, &span)) return DECLINED;
    uint64_t start_us = span.start_ns / 1000, end_us = span.end_ns / 1000;
    if (start_us < grouping->earliest_us || start_us >= grouping->latest_us || end_us < start_us ||
        end_us - start_us > DURATION_US_MAX) {
        return DECLINED;
    }
    uint8_t naming[NAMING_BYTES_CAPACITY];
    Writer to = {naming, sizeof naming};
    const Keys *wanted = span.kind == SPAN_KIND_SERVER ? &grouping->incoming : &grouping->outgoing;
    bool is_call = span.kind >= SPAN_KIND_SERVER && span.kind <= SPAN_KIND_CONSUMER;
    if (is_call && !copy_attributes(encoded, wanted, &to)) return DECLINED;
    PyObject *group = group_of(grouping->groups, &span, (Span){naming, sizeof naming - to.room});
    if (group == NULL) return NULL;
    PyObject *span_names = PyTuple_GetItem(group, GROUP_NAMES);
    OWNED name = new_name(span_names, span.name, grouping->name_chars_max);
    if (name == NULL || name == Py_NotImplemented) return Py_XNewRef(name);

    uint64_t client = span.kind == SPAN_KIND_SERVER ? span.parent : span.id;
    if (PyList_Size(span_names) == 0 || (client & grouping->unjoined) == 0) {
        OWNED id = PyLong_FromLongLong((long long)client);
        if (id == NULL || PyList_Append(PyTuple_GetItem(group, GROUP_JOINED), id) < 0) return NULL;
    }
    // `SPAN_NUMBERS`, in the machine's byte order.
    const uint64_t numbers[] = {start_us, span.trace_hi, span.trace_lo,
                                span.id,  span.parent,   end_us - start_us};
    Span packed = {(const uint8_t *)numbers, sizeof numbers};
    PyObject *histogram = PyTuple_GetItem(group, GROUP_HISTOGRAM);
    bool is_added = extend(PyTuple_GetItem(group, GROUP_NUMBERS), packed) &&
                    PyList_Append(span_names, name) == 0 &&
                    PyList_Append(PyTuple_GetItem(group, GROUP_ENCODINGS), encoding) == 0 &&
                    count_call(histogram, slot_of(grouping, end_us, end_us - start_us));
    return is_added ? NONE : NULL;
}

static void release_slots(Grouping *grouping) {
    for (size_t i = 0; i <= CELL_MAX - CELL_MIN; i++)
        Py_XDECREF(grouping->slots[i]);
}

PyObject *twin_group_spans(PyObject *self, PyObject *const *arguments) {
    __attribute__((cleanup(release_slots))) Grouping grouping = {0};
    PyObject *limits = shared.telemetry_limits;
    if (!read_limit_in(limits, names.TELEMETRY_NAME_CHARS_MAX, &grouping.name_chars_max)) {
        return NULL;
    }
    bool is_usual = PyList_CheckExact(arguments[0]) &&
                    as_number(arguments[1], &grouping.earliest_us) &&
                    as_number(arguments[3], &grouping.latest_us) &&
                    as_number(arguments[4], &grouping.unjoined) &&
                    as_keys(shared.INCOMING_KEYS, &grouping.incoming) &&
                    as_keys(shared.OUTGOING_KEYS, &grouping.outgoing);
    if (!is_usual) return DECLINED;
    // A tuple, because an allocation may run Python code that changes the list.
    OWNED encodings = PyList_AsTuple(arguments[0]);
    OWNED groups = grouping.groups = encodings == NULL ? NULL : PyDict_New();
    if (groups == NULL) return NULL;
    for (Py_ssize_t i = 0; i < PyTuple_Size(encodings); i++) {
        OWNED outcome = add_span(PyTuple_GetItem(encodings, i), &grouping);
        if (outcome != Py_None) return Py_XNewRef(outcome);
    }
    return Py_BuildValue("Oii", groups, 0, 0);
}
