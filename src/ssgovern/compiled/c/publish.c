// Applies the publish of a configuration item: the twin of `Items.apply` in
// capabilities/configuration/log.py.
//
// The usual publish changes the content of an open item that has no schema, trial or release.
#include "twins.h"

#include "parse.h"
#include "topics.h"

// The items of the tuple that `topics_named` returns, and of a PushedVersion.
enum { NAMED_TOPIC, NAMED_COUNTERPART, NAMED_ITEMS };
enum { PUSHED_NUMBER, PUSHED_ENCODED, PUSHED_ITEMS };

// The fields that `Items.put` sets.
typedef struct {
    uint64_t number, time_ms, revision;
} Stamp;

static PyObject *new_version(const PublishedEntry *entry, Span content, Stamp stamp) {
    size_t size = optional_number_size(VERSION_NUMBER, stamp.number) + entry->type.size +
                  content.size + entry->size_and_checksum.size +
                  optional_number_size(VERSION_PUBLISHED_AT_MS, stamp.time_ms) + entry->texts.size +
                  optional_number_size(VERSION_REVISION, stamp.revision);
    Writer to;
    PyObject *version = new_unwritten(size, &to);
    if (version == NULL) return NULL;
    write_optional_number(&to, VERSION_NUMBER, stamp.number);
    write_span(&to, entry->type);
    write_span(&to, content);
    write_span(&to, entry->size_and_checksum);
    write_optional_number(&to, VERSION_PUBLISHED_AT_MS, stamp.time_ms);
    write_span(&to, entry->texts);
    write_optional_number(&to, VERSION_REVISION, stamp.revision);
    return written(version, to);
}

// Whether the newest version is the present one, is not secret, and has other content. A trial or
// a release would add a document.
static bool is_plain_change(PyObject *item, Span checksum, uint64_t *last) {
    if (item == NULL || !is_a(item, &Item.class)) return false;
    PyObject *documents = get(item, Item.documents), *stored = get(item, Item.stored);
    if (!PyDict_CheckExact(documents) || PyDict_Size(documents) != 1) return false;
    PyObject *present = PyDict_GetItemWithError(documents, shared.PRESENT);
    uint64_t present_number;
    Span last_checksum;
    return present != NULL && is_tuple_of(present, PUSHED_ITEMS) &&
           as_number(PyTuple_GetItem(present, PUSHED_NUMBER), &present_number) &&
           as_number(get(item, Item.last), last) && *last == present_number &&
           PyList_CheckExact(stored) && PyList_Size(stored) > 0 &&
           get(item, Item.is_secret) == Py_False &&
           as_span(get(item, Item.checksum), &last_checksum) &&
           !span_equals(checksum, last_checksum);
}

// `Item.forget_superseded`. The newest change is nearly always that of the present version.
static bool forget_superseded(PyObject *item) {
    PyObject *history = get(item, Item.history);
    Py_ssize_t newest = PyList_Size(history) - 1;
    if (newest < 0) return !PyErr_Occurred();
    PyObject *change = PyList_GetItem(history, newest);
    if (!is_tuple_of(change, HISTORY_ITEMS) ||
        PyTuple_GetItem(change, HISTORY_ID) != shared.PRESENT ||
        PyTuple_GetItem(change, HISTORY_ENCODED) == Py_None) {
        return PERFORM(item, names.forget_superseded, shared.PRESENT);
    }
    OWNED nothing = new_bytes(SPAN_OF(""));
    if (nothing == NULL) return false;
    PyObject *revision = PyTuple_GetItem(change, HISTORY_REVISION);
    PyObject *emptied = acyclic(PyTuple_Pack(HISTORY_ITEMS, revision, shared.PRESENT, nothing));
    return emptied != NULL && PyList_SetItem(history, newest, emptied) == 0; // takes the reference
}

// `Items.put`.
static PyObject *put(PyObject *items, PyObject *item, const PublishedEntry *entry, Stamp stamp) {
    OWNED encoded = new_version(entry, entry->content, stamp);
    OWNED described = new_version(entry, SPAN_OF(""), stamp);
    OWNED checksum = new_bytes(entry->checksum);
    OWNED number = new_number(stamp.number);
    OWNED revision = new_number(stamp.revision);
    OWNED kept = new_number(entry->versions_kept);
    OWNED kept_after_ms = new_number(entry->kept_after_ms);
    if (!encoded || !described || !checksum || !number || !revision || !kept || !kept_after_ms) {
        return NULL;
    }
    OWNED pushed = NEW_TUPLE(shared.PushedVersion, number, encoded);
    OWNED stored = Py_NewRef(get(item, Item.stored));
    OWNED previous = Py_NewRef(PyList_GetItem(stored, PyList_Size(stored) - 1));

    bool is_stored = pushed != NULL && forget_superseded(item) &&
                     note_document(items, item, revision, shared.PRESENT, encoded) &&
                     PyDict_SetItem(get(item, Item.documents), shared.PRESENT, pushed) == 0 &&
                     PyList_Append(stored, encoded) == 0;
    if (!is_stored) return NULL;
    set(item, Item.last, number);
    set(item, Item.checksum, checksum);
    if (!PERFORM(item, names.compact, kept, kept_after_ms)) return NULL;

    OWNED no_owners = PyTuple_New(0);
    OWNED zero = new_number(0);
    if (no_owners == NULL || zero == NULL) return NULL;
    return NEW(Outcome, Py_None, Py_False, no_owners, described, previous, zero);
}

PyObject *twin_apply_publish(PyObject *items, PyObject *const *arguments) {
    PyObject *at = arguments[0];
    Span body;
    PublishedEntry entry;
    Stamp stamp;
    uint64_t push_bytes_max, last;
    bool is_usual = is_kind_of(items, &Topics.class) && is_tuple_of(at, POSITION_ITEMS) &&
                    as_number(PyTuple_GetItem(at, POSITION_REVISION), &stamp.revision) &&
                    as_number(arguments[1], &stamp.time_ms) && as_span(arguments[2], &body) &&
                    parse_published_entry(body, &entry);
    if (!is_usual) return DECLINED;
    if (!read_limit(names.CONFIG_PUSH_BYTES_MAX, &push_bytes_max)) return NULL;
    if (entry.size_bytes > push_bytes_max) return DECLINED;

    OWNED name = new_bytes(entry.item);
    OWNED named =
        name == NULL ? NULL : PyObject_CallFunctionObjArgs(shared.topics_named, name, NULL);
    if (named == NULL) return NULL;
    if (!is_tuple_of(named, NAMED_ITEMS)) return DECLINED;

    PyObject *topics = get(items, Topics.topics);
    OWNED item = Py_XNewRef(PyDict_GetItemWithError(topics, PyTuple_GetItem(named, NAMED_TOPIC)));
    is_usual = is_plain_change(item, entry.checksum, &last) &&
               PyDict_Contains(topics, PyTuple_GetItem(named, NAMED_COUNTERPART)) == 0;
    if (!is_usual) return DECLINED;
    stamp.number = last + 1;
    return put(items, item, &entry, stamp);
}
