// Applies the registration of a new instance to a shard: the twin of `ShardState.apply`.
//
// The usual registration has no condition and no checks, and adds an instance to a service that
// exists and has no operator decisions. Each function names the Python code that it mirrors.
#include "twins.h"

#include "parse.h"

// The items of a LogPosition, of an item of `Topic.history`, and of an event.
enum { POSITION_REVISION = 1, POSITION_ITEMS = 2 };
enum { HISTORY_REVISION = 0 };
enum { EVENT_BEFORE = 2, EVENT_AFTER = 3 };

// `handmade.registered_instance`.
static PyObject *new_document(Span instance, uint64_t revision, uint64_t time_ms) {
    size_t size = instance.size + number_field_size(INSTANCE_UNHEALTHY, false) +
                  number_field_size(INSTANCE_OUT_OF_SERVICE, false) +
                  number_field_size(INSTANCE_REVISION, revision) +
                  number_field_size(INSTANCE_REGISTERED_AT_MS, time_ms);
    Writer to;
    PyObject *document = new_unwritten(size, &to);
    if (document == NULL) return NULL;
    write_span(&to, instance);
    write_number_field(&to, INSTANCE_UNHEALTHY, false);
    write_number_field(&to, INSTANCE_OUT_OF_SERVICE, false);
    write_number_field(&to, INSTANCE_REVISION, revision);
    write_number_field(&to, INSTANCE_REGISTERED_AT_MS, time_ms);
    return written(document, to);
}

static bool raise_unexpected(PyObject *object) {
    if (!PyErr_Occurred()) PyErr_Format(PyExc_TypeError, "unexpected in a shard: %R", object);
    return false;
}

// --- Topics.note -----------------------------------------------------------------------------

static PyObject *new_change(PyObject *service, PyObject *revision) {
    OWNED upserted = PyDict_New();
    OWNED removed = PyDict_New();
    OWNED offered_s = PyFloat_FromDouble(0.0);
    if (upserted == NULL || removed == NULL || offered_s == NULL) return NULL;
    return NEW(
        TopicChange, service, get(service, Service.revision), revision, upserted, removed,
        boolean(is_empty_dict(get(service, Service.instances))), offered_s
    );
}

static bool note_change(PyObject *state, PyObject *service, PyObject *revision, PyObject *entry) {
    PyObject *changed = get(state, ShardState._changed);
    OWNED change = Py_XNewRef(PyDict_GetItemWithError(changed, service));
    if (change == NULL) {
        change = PyErr_Occurred() ? NULL : new_change(service, revision);
        if (change == NULL || PyDict_SetItem(changed, service, change) < 0) return false;
    }
    if (!is_a(change, &TopicChange.class)) return raise_unexpected(change);

    PyObject *id = get(entry, StoredInstance.id), *removed = get(change, TopicChange.removed);
    set(change, TopicChange.revision, revision);
    int was_removed = PyDict_Contains(removed, id);
    if (was_removed < 0 || (was_removed && PyDict_DelItem(removed, id) < 0)) return false;
    PyObject *upserted = get(change, TopicChange.upserted);
    return PyDict_SetItem(upserted, id, get(entry, StoredInstance.encoded)) == 0;
}

static bool forget_oldest_change(PyObject *state, PyObject *history) {
    OWNED oldest = CALL(history, names.popleft);
    if (oldest == NULL || !is_a(oldest, &Service.class)) return raise_unexpected(oldest);
    PyObject *items = get(oldest, Service.history);
    PyObject *item = PyList_GetItem(items, 0);
    PyObject *floor = item == NULL ? NULL : PyTuple_GetItem(item, HISTORY_REVISION);
    if (floor == NULL) return false;
    set(state, ShardState.history_floor, floor);
    if (PyList_SetSlice(items, 0, 1, NULL) < 0) return false;
    if (PyList_Size(items) > 0) return true;

    OWNED is_needed = PyObject_GetAttr(oldest, names.is_needed);
    if (is_needed != Py_False) return is_needed != NULL;
    return PERFORM(get(state, ShardState.services), names.pop, get(oldest, Service.key), Py_None);
}

static bool note_history(PyObject *state, PyObject *service, PyObject *revision, PyObject *entry) {
    uint64_t changes_max;
    if (!read_limit(names.HISTORY_CHANGES_PER_SHARD, &changes_max)) return false;
    set(service, Service.revision, revision);
    OWNED item = acyclic(
        PyTuple_Pack(3, revision, get(entry, StoredInstance.id), get(entry, StoredInstance.encoded))
    );
    if (item == NULL || PyList_Append(get(service, Service.history), item) < 0) return false;
    PyObject *history = get(state, ShardState._history);
    if (!PERFORM(history, names.append, service)) return false;
    return (uint64_t)PyObject_Size(history) <= changes_max || forget_oldest_change(state, history);
}

// --- RecentEvents.note -----------------------------------------------------------------------

static bool subtract_size(PyObject *entry, int64_t *size_bytes) {
    if (entry == Py_None) return true;
    if (entry == NULL) return false;
    // An instance with checks is of a subclass.
    OWNED encoded = is_a(entry, &StoredInstance.class)
                        ? Py_NewRef(get(entry, StoredInstance.encoded))
                        : PyObject_GetAttr(entry, names.encoded);
    Py_ssize_t size = encoded == NULL ? -1 : PyBytes_Size(encoded);
    *size_bytes -= size;
    return size >= 0;
}

static bool note_event(PyObject *events, PyObject *time_ms, PyObject *position, PyObject *entry) {
    uint64_t before_bytes, entries_max, bytes_max;
    bool is_known = is_a(events, &RecentEvents.class) &&
                    as_number(get(events, RecentEvents._bytes), &before_bytes) &&
                    as_number(get(events, RecentEvents._entries_max), &entries_max) &&
                    as_number(get(events, RecentEvents._bytes_max), &bytes_max);
    if (!is_known) return raise_unexpected(events);

    PyObject *queue = get(events, RecentEvents._events);
    PyObject *session_id = get(entry, StoredInstance.session_id);
    OWNED event =
        acyclic(PyTuple_Pack(6, time_ms, position, Py_None, entry, session_id, shared.REGISTERED));
    if (event == NULL || !PERFORM(queue, names.append, event)) return false;
    int64_t added_bytes = PyBytes_Size(get(entry, StoredInstance.encoded));
    while ((uint64_t)PyObject_Size(queue) > entries_max ||
           before_bytes + (uint64_t)added_bytes > bytes_max) {
        OWNED oldest = CALL(queue, names.popleft);
        if (oldest == NULL) return false;
        if (!subtract_size(PyTuple_GetItem(oldest, EVENT_BEFORE), &added_bytes)) return false;
        if (!subtract_size(PyTuple_GetItem(oldest, EVENT_AFTER), &added_bytes)) return false;
    }
    return add_to_slot(events, RecentEvents.last, 1) &&
           add_to_slot(events, RecentEvents._bytes, added_bytes);
}

// --- ShardState ------------------------------------------------------------------------------

// `_own`.
static bool own(PyObject *owned_by_session, PyObject *entry) {
    PyObject *session_id = get(entry, StoredInstance.session_id);
    OWNED owned = Py_XNewRef(PyDict_GetItemWithError(owned_by_session, session_id));
    if (owned == NULL) {
        owned = PyErr_Occurred() ? NULL : PyDict_New();
        if (owned == NULL || PyDict_SetItem(owned_by_session, session_id, owned) < 0) return false;
    }
    return PyDict_SetItem(owned, entry, Py_None) == 0;
}

// `_put`. A new instance is in neither `lost` nor `checked`, which list existing ones.
static bool put(PyObject *state, PyObject *service, PyObject *revision, PyObject *entry) {
    bool is_available = get(entry, StoredInstance.available) == Py_True;
    Py_ssize_t size_bytes = PyBytes_Size(get(entry, StoredInstance.encoded));
    return add_to_slot(state, ShardState.instances, 1) &&
           add_to_slot(service, Service.available, is_available) &&
           add_to_slot(service, Service.size_bytes, size_bytes) &&
           note_change(state, service, revision, entry) &&
           note_history(state, service, revision, entry) &&
           PyDict_SetItem(get(service, Service.instances), get(entry, StoredInstance.id), entry) ==
               0;
}

static PyObject *new_entry(PyObject *service, PyObject *record, PyObject *document) {
    return acyclic(
        NEW(StoredInstance, get(service, Service.key), get(record, InstanceToRegister.instance_id),
            document, get(record, InstanceToRegister.session_id),
            get(record, InstanceToRegister.persistent), get(record, InstanceToRegister.in_traffic),
            get(record, InstanceToRegister.lease_ms))
    );
}

static bool is_plain(PyObject *record) {
    Span session_id;
    return is_a(record, &InstanceToRegister.class) &&
           get(record, InstanceToRegister.condition) == Py_None &&
           get(record, InstanceToRegister.has_checks) == Py_False &&
           PyBool_Check(get(record, InstanceToRegister.in_traffic)) &&
           PyUnicode_CheckExact(get(record, InstanceToRegister.instance_id)) &&
           as_span(get(record, InstanceToRegister.session_id), &session_id) && session_id.size > 0;
}

static bool is_next(PyObject *position, uint64_t revision) {
    uint64_t applied;
    return is_tuple_of(position, POSITION_ITEMS) &&
           as_number(PyTuple_GetItem(position, POSITION_REVISION), &applied) &&
           applied + 1 == revision;
}

// `instances` is a dict, or NULL for none.
static bool is_below(PyObject *instances, uint64_t limit) {
    return instances == NULL || (uint64_t)PyDict_Size(instances) < limit;
}

static bool is_new_in(PyObject *service, PyObject *record) {
    PyObject *id = get(record, InstanceToRegister.instance_id);
    return service != NULL && is_a(service, &Service.class) &&
           is_empty_dict(get(service, Service.decisions)) &&
           PyDict_CheckExact(get(service, Service.instances)) &&
           PyDict_Contains(get(service, Service.instances), id) == 0;
}

PyObject *twin_apply(PyObject *state, PyObject *const *arguments) {
    PyObject *epoch = arguments[0], *revision = arguments[1], *record = arguments[2];
    Span instance;
    uint64_t revision_number, time_ms, per_service_max, per_session_max;
    bool is_usual = is_a(state, &ShardState.class) && is_plain(record) &&
                    as_number(revision, &revision_number) &&
                    is_next(get(state, ShardState.position), revision_number) &&
                    as_number(get(record, InstanceToRegister.time_ms), &time_ms) &&
                    as_span(get(record, InstanceToRegister.instance), &instance);
    if (!is_usual) return DECLINED;
    if (!read_limit(names.INSTANCES_PER_SERVICE_MAX, &per_service_max)) return NULL;
    if (!read_limit(names.INSTANCES_PER_SESSION_MAX, &per_session_max)) return NULL;

    PyObject *key = get(record, InstanceToRegister.key);
    PyObject *session_id = get(record, InstanceToRegister.session_id);
    PyObject *owned = get(state, ShardState.owned), *events = get(state, ShardState.events);
    OWNED service = Py_XNewRef(PyDict_GetItemWithError(get(state, ShardState.services), key));
    is_usual = is_new_in(service, record) &&
               is_below(get(service, Service.instances), per_service_max) &&
               is_below(PyDict_GetItemWithError(owned, session_id), per_session_max);
    if (!is_usual) return DECLINED;

    OWNED position = NEW_TUPLE(shared.LogPosition, epoch, revision);
    OWNED document = new_document(instance, revision_number, time_ms);
    OWNED entry = document == NULL ? NULL : new_entry(service, record, document);
    if (position == NULL || entry == NULL) return NULL;
    set(state, ShardState.position, position);
    if (!own(owned, entry) || !put(state, service, revision, entry)) return NULL;
    PyObject *time = get(record, InstanceToRegister.time_ms);
    if (events != Py_None && !note_event(events, time, position, entry)) return NULL;
    return Py_NewRef(shared.DONE);
}
