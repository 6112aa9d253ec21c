// Carries entries from a primary to its replicas: the twins of `encode_run` and `decode_runs` in
// replication/runs.py, which defines the format, and of `_apply_entries` in node/shards/applier.py.
#include "twins.h"

enum { RUN_HEADER_BYTES = 24, LENGTH_BYTES = 4 };
// The items of a Run.
enum { RUN_SHARD, RUN_EPOCH, RUN_AFTER, RUN_COMMITTED, RUN_ENTRIES, RUN_ITEMS };

typedef struct {
    uint64_t shard, count, epoch, after, committed;
} RunHeader;

// In the order in which `run_limits` returns them.
typedef struct {
    unsigned long long shards, entries_max, epoch_max, revision_max, body_bytes_max, runs_max;
} RunLimits;

// --- sending ---------------------------------------------------------------------------------

static bool as_body(PyObject *entry, Span *body) {
    return is_a(entry, &Proposal.class) && as_span(get(entry, Proposal.body), body) &&
           body->size <= UINT32_MAX;
}

static bool as_header(PyObject *run, RunHeader *header) {
    if (!is_tuple_of(run, RUN_ITEMS)) return false;
    PyObject *entries = PyTuple_GetItem(run, RUN_ENTRIES);
    if (!PyList_CheckExact(entries) && !is_tuple_of(entries, 0)) return false;
    header->count = (uint64_t)PyObject_Size(entries);
    return as_number(PyTuple_GetItem(run, RUN_SHARD), &header->shard) &&
           as_number(PyTuple_GetItem(run, RUN_EPOCH), &header->epoch) &&
           as_number(PyTuple_GetItem(run, RUN_AFTER), &header->after) &&
           as_number(PyTuple_GetItem(run, RUN_COMMITTED), &header->committed) &&
           header->shard <= UINT16_MAX && header->count <= UINT16_MAX &&
           header->epoch <= UINT32_MAX;
}

// No Python code runs between the two passes, so the list cannot change.
PyObject *twin_encode_run(PyObject *self, PyObject *const *arguments) {
    RunHeader header;
    if (!as_header(arguments[0], &header)) return DECLINED;
    PyObject *entries = PyTuple_GetItem(arguments[0], RUN_ENTRIES);
    size_t size = RUN_HEADER_BYTES;
    Span body;
    for (Py_ssize_t i = 0; i < (Py_ssize_t)header.count; i++) {
        if (!as_body(PyList_GetItem(entries, i), &body)) return DECLINED;
        if (__builtin_add_overflow(size, LENGTH_BYTES + body.size, &size)) return DECLINED;
    }

    Writer to;
    PyObject *encoded = new_unwritten(size, &to);
    if (encoded == NULL) return NULL;
    write_little_endian(&to, 2, header.shard);
    write_little_endian(&to, 2, header.count);
    write_little_endian(&to, 4, header.epoch);
    write_little_endian(&to, 8, header.after);
    write_little_endian(&to, 8, header.committed);
    for (Py_ssize_t i = 0; i < (Py_ssize_t)header.count; i++) {
        bool is_unchanged = as_body(PyList_GetItem(entries, i), &body);
        ASSERT(is_unchanged);
        write_little_endian(&to, LENGTH_BYTES, body.size);
        write_span(&to, body);
    }
    return written(encoded, to);
}

// --- receiving -------------------------------------------------------------------------------

static bool read_header(Span *from, const RunLimits *limits, RunHeader *header) {
    return read_little_endian(from, 2, &header->shard) && header->shard < limits->shards &&
           read_little_endian(from, 2, &header->count) && header->count <= limits->entries_max &&
           read_little_endian(from, 4, &header->epoch) && header->epoch <= limits->epoch_max &&
           read_little_endian(from, 8, &header->after) && header->after <= INT64_MAX &&
           header->after + header->count <= limits->revision_max &&
           read_little_endian(from, 8, &header->committed) &&
           header->committed <= limits->revision_max;
}

static bool read_body(Span *from, const RunLimits *limits, Span *body) {
    uint64_t size;
    return read_little_endian(from, LENGTH_BYTES, &size) && size <= limits->body_bytes_max &&
           read_span(from, size, body);
}

// Returns the next run, or DECLINED if it is invalid.
static PyObject *new_run(Span *from, const RunLimits *limits) {
    RunHeader header;
    if (!read_header(from, limits, &header)) return DECLINED;
    OWNED shard = new_number(header.shard);
    OWNED epoch = new_number(header.epoch);
    OWNED after = new_number(header.after);
    OWNED committed = new_number(header.committed);
    OWNED entries = PyList_New(0);
    if (!shard || !epoch || !after || !committed || !entries) return NULL;
    for (uint64_t i = 1; i <= header.count; i++) {
        Span bytes;
        if (!read_body(from, limits, &bytes)) return DECLINED;
        OWNED revision = new_number(header.after + i);
        OWNED body = new_bytes(bytes);
        if (revision == NULL || body == NULL) return NULL;
        OWNED entry = NEW_TUPLE(shared.LogEntry, shard, epoch, revision, body, shared.ENTRY);
        if (entry == NULL || PyList_Append(entries, entry) < 0) return NULL;
    }
    return PyTuple_Pack(RUN_ITEMS, shard, epoch, after, committed, entries);
}

static bool read_run_limits(RunLimits *limits) {
    OWNED numbers = PyObject_CallNoArgs(shared.run_limits);
    return numbers != NULL &&
           PyArg_ParseTuple(
               numbers, "KKKKKK", &limits->shards, &limits->entries_max, &limits->epoch_max,
               &limits->revision_max, &limits->body_bytes_max, &limits->runs_max
           );
}

PyObject *twin_decode_runs(PyObject *self, PyObject *const *arguments) {
    Span from;
    RunLimits limits;
    if (!as_span(arguments[0], &from)) return DECLINED;
    OWNED runs = read_run_limits(&limits) ? PyList_New(0) : NULL;
    if (runs == NULL) return NULL;
    for (uint64_t count = 0; from.size > 0; count++) {
        if (count >= limits.runs_max) return DECLINED;
        OWNED run = new_run(&from, &limits);
        if (run == NULL || run == Py_NotImplemented) return Py_XNewRef(run);
        if (PyList_Append(runs, run) < 0) return NULL;
    }
    return Py_NewRef(runs);
}

// --- applying --------------------------------------------------------------------------------

static bool apply_entry(PyObject *state, PyObject *entry) {
    if (!is_tuple_of(entry, ENTRY_ITEMS)) return raise_unexpected(entry);
    OWNED record = PyObject_CallFunctionObjArgs(
        shared.decode_record, PyTuple_GetItem(entry, ENTRY_BODY), NULL
    );
    return record != NULL && PERFORM(
                                 state, names.apply, PyTuple_GetItem(entry, ENTRY_EPOCH),
                                 PyTuple_GetItem(entry, ENTRY_REVISION), record
                             );
}

PyObject *twin_apply_entries(PyObject *self, PyObject *const *arguments) {
    PyObject *state = arguments[0], *entries = arguments[1];
    if (!PyList_CheckExact(entries)) return DECLINED;
    for (Py_ssize_t i = 0; i < PyList_Size(entries); i++) {
        if ((PyObject *)Py_TYPE(PyList_GetItem(entries, i)) != shared.LogEntry) return DECLINED;
    }
    for (Py_ssize_t i = 0; i < PyList_Size(entries); i++) {
        OWNED entry = Py_NewRef(PyList_GetItem(entries, i));
        if (!apply_entry(state, entry)) return NULL;
    }
    return NONE;
}
