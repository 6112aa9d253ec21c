// Applies a usual registration to a shard, or passes an entry to a part: the twin of
// `ShardState.apply`.
//
// The usual registration has no condition and no checks, and adds an instance to a service that
// exists and has no operator decisions. Each function names the Python code that it mirrors.
#include "twins.h"

#include "parse.h"
#include "topics.h"

// The items of an event.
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

// --- RecentEvents.note -----------------------------------------------------------------------

static bool subtract_size(PyObject *entry, int64_t *size_bytes) {
    if (entry == Py_None) return true;
    if (entry == NULL || !is_kind_of(entry, &StoredInstance.class)) return raise_unexpected(entry);
    Py_ssize_t size = PyBytes_Size(get(entry, StoredInstance.encoded));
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

// `_put`. A new instance without health checks changes neither `lost_in` nor `checked`.
static bool put(PyObject *state, PyObject *service, PyObject *revision, PyObject *entry) {
    PyObject *id = get(entry, StoredInstance.id), *encoded = get(entry, StoredInstance.encoded);
    bool is_available = get(entry, StoredInstance.available) == Py_True;
    return add_to_slot(state, ShardState.instances, 1) &&
           add_to_slot(service, Service.available, is_available) &&
           add_to_slot(service, Service.size_bytes, PyBytes_Size(encoded)) &&
           note_document(state, service, revision, id, encoded) &&
           PyDict_SetItem(get(service, Service.instances), id, entry) == 0;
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

// `_registered`.
static PyObject *apply_registration(PyObject *state, PyObject *position, PyObject *record) {
    PyObject *revision = PyTuple_GetItem(position, POSITION_REVISION);
    Span instance;
    uint64_t revision_number, time_ms, per_service_max, per_session_max;
    bool is_usual = is_plain(record) && as_number(revision, &revision_number) &&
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

    OWNED document = new_document(instance, revision_number, time_ms);
    OWNED entry = document == NULL ? NULL : new_entry(service, record, document);
    if (entry == NULL) return NULL;
    set(state, ShardState.position, position);
    if (!own(owned, entry) || !put(state, service, revision, entry)) return NULL;
    PyObject *time = get(record, InstanceToRegister.time_ms);
    if (events != Py_None && !note_event(events, time, position, entry)) return NULL;
    return Py_NewRef(shared.DONE);
}

static PyObject *apply_to_part(PyObject *state, PyObject *position, PyObject *record) {
    PyObject *capability = get(record, PartRecord.capability);
    OWNED part = Py_XNewRef(PyDict_GetItemWithError(get(state, ShardState.parts), capability));
    if (part == NULL) return DECLINED;
    set(state, ShardState.position, position);
    set(state, ShardState._apply_version, get(record, PartRecord.apply_version));
    return CALL(
        part, names.apply, position, get(record, PartRecord.time_ms), get(record, PartRecord.body)
    );
}

PyObject *twin_apply(PyObject *state, PyObject *const *arguments) {
    PyObject *epoch = arguments[0], *revision = arguments[1], *record = arguments[2];
    uint64_t revision_number;
    bool is_usual = is_a(state, &ShardState.class) && as_number(revision, &revision_number) &&
                    is_next(get(state, ShardState.position), revision_number);
    if (!is_usual) return DECLINED;
    OWNED position = NEW_TUPLE(shared.LogPosition, epoch, revision);
    if (position == NULL) return NULL;
    if (is_a(record, &PartRecord.class)) return apply_to_part(state, position, record);
    return apply_registration(state, position, record);
}
