// Turns a batch into the bytes of the write-ahead log: the twins of `encode_records` in
// storage/format.py, which defines the format, and of `_note_ends` in storage/wal.py.
#include "twins.h"

#include "crc32.h"

enum { CRC_BYTES = 4, RECORD_HEADER_BYTES = 31 };

typedef struct {
    uint64_t shard, epoch, revision, kind;
    Span body;
} Entry;

// Whether an object is a LogEntry whose fields fit the record's header.
static bool as_entry(PyObject *object, Entry *entry) {
    return is_tuple_of(object, ENTRY_ITEMS) &&
           as_number(PyTuple_GetItem(object, ENTRY_SHARD), &entry->shard) &&
           as_number(PyTuple_GetItem(object, ENTRY_EPOCH), &entry->epoch) &&
           as_number(PyTuple_GetItem(object, ENTRY_REVISION), &entry->revision) &&
           as_number(PyTuple_GetItem(object, ENTRY_KIND), &entry->kind) &&
           as_span(PyTuple_GetItem(object, ENTRY_BODY), &entry->body) &&
           entry->shard <= UINT16_MAX && entry->epoch <= UINT32_MAX && entry->kind <= UINT8_MAX &&
           entry->body.size <= UINT32_MAX;
}

static void write_record(Writer *to, const Entry *entry, uint64_t synced_lsn, uint32_t seed) {
    Writer crc = write_later(to, CRC_BYTES);
    Span covered = {to->at, RECORD_HEADER_BYTES - CRC_BYTES + entry->body.size};
    write_big_endian(to, 4, entry->body.size);
    write_big_endian(to, 8, synced_lsn);
    write_big_endian(to, 1, entry->kind);
    write_big_endian(to, 2, entry->shard);
    write_big_endian(to, 4, entry->epoch);
    write_big_endian(to, 8, entry->revision);
    write_span(to, entry->body);
    ASSERT(covered.at + covered.size == to->at);
    write_big_endian(&crc, CRC_BYTES, crc32_update(seed, covered));
}

// No Python code runs between the two passes, so the list cannot change.
PyObject *twin_encode_records(PyObject *self, PyObject *const *arguments) {
    PyObject *entries = arguments[0];
    uint64_t lsn, synced_lsn, salt, body_bytes_max;
    bool is_usual = PyList_CheckExact(entries) && as_number(arguments[1], &lsn) &&
                    as_number(arguments[2], &synced_lsn) && as_number(arguments[3], &salt);
    if (!is_usual) return DECLINED;
    if (!read_limit(names.WAL_RECORD_BYTES_MAX, &body_bytes_max)) return NULL;

    Py_ssize_t count = PyList_Size(entries);
    size_t size = 0;
    Entry entry;
    for (Py_ssize_t i = 0; i < count; i++) {
        if (!as_entry(PyList_GetItem(entries, i), &entry)) return DECLINED;
        if (entry.body.size > body_bytes_max) return DECLINED;
        if (__builtin_add_overflow(size, RECORD_HEADER_BYTES + entry.body.size, &size)) {
            return DECLINED;
        }
    }

    Writer to;
    PyObject *encoded = new_unwritten(size, &to);
    if (encoded == NULL) return NULL;
    for (Py_ssize_t i = 0; i < count; i++) {
        bool is_unchanged = as_entry(PyList_GetItem(entries, i), &entry);
        ASSERT(is_unchanged);
        uint64_t record_lsn = lsn + (size - to.room);
        write_record(&to, &entry, synced_lsn, (uint32_t)(salt + record_lsn));
    }
    return written(encoded, to);
}

// Handles a batch of nothing but entries.
PyObject *twin_note_ends(PyObject *self, PyObject *const *arguments) {
    PyObject *entries = arguments[0];
    if (!PyList_CheckExact(entries)) return DECLINED;
    OWNED last = PyDict_New();
    if (last == NULL) return NULL;
    for (Py_ssize_t i = 0; i < PyList_Size(entries); i++) {
        OWNED entry = Py_NewRef(PyList_GetItem(entries, i));
        if (!is_tuple_of(entry, ENTRY_ITEMS)) return DECLINED;
        if (PyTuple_GetItem(entry, ENTRY_KIND) != shared.ENTRY) return DECLINED;
        OWNED position = PyTuple_GetSlice(entry, ENTRY_EPOCH, ENTRY_REVISION + 1);
        if (position == NULL) return NULL;
        if (PyDict_SetItem(last, PyTuple_GetItem(entry, ENTRY_SHARD), position) < 0) return NULL;
    }
    return Py_NewRef(last);
}
