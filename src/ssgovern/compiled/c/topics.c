#include "topics.h"

// Returns the topic's change that has not been pushed yet, and begins one if there is none.
static PyObject *pending_change(PyObject *topics, PyObject *topic, PyObject *revision) {
    PyObject *changed = get(topics, Topics._changed);
    PyObject *found = PyDict_GetItemWithError(changed, topic);
    if (found != NULL || PyErr_Occurred()) return Py_XNewRef(found);

    OWNED upserted = PyDict_New();
    OWNED removed = PyDict_New();
    OWNED offered_s = PyFloat_FromDouble(0.0);
    if (upserted == NULL || removed == NULL || offered_s == NULL) return NULL;
    OWNED change =
        NEW(TopicChange, topic, get(topic, Topic.revision), revision, upserted, removed,
            boolean(is_empty_dict(get(topic, Topic.documents))), offered_s);
    return change != NULL && PyDict_SetItem(changed, topic, change) == 0 ? Py_NewRef(change) : NULL;
}

// `TopicChange.note`.
static bool note_change(PyObject *change, PyObject *revision, PyObject *id, PyObject *encoded) {
    if (!is_a(change, &TopicChange.class)) return raise_unexpected(change);
    PyObject *removed = get(change, TopicChange.removed);
    set(change, TopicChange.revision, revision);
    int was_removed = PyDict_Contains(removed, id);
    if (was_removed < 0 || (was_removed && PyDict_DelItem(removed, id) < 0)) return false;
    return PyDict_SetItem(get(change, TopicChange.upserted), id, encoded) == 0;
}

static bool forget_oldest_change(PyObject *topics) {
    OWNED oldest = CALL(get(topics, Topics._history), names.popleft);
    if (oldest == NULL || !is_kind_of(oldest, &Topic.class)) return raise_unexpected(oldest);
    PyObject *items = get(oldest, Topic.history);
    PyObject *item = PyList_GetItem(items, 0);
    PyObject *floor = item == NULL ? NULL : PyTuple_GetItem(item, HISTORY_REVISION);
    if (floor == NULL) return false;
    set(topics, Topics.history_floor, floor);
    if (PyList_SetSlice(items, 0, 1, NULL) < 0) return false;
    if (PyList_Size(items) > 0) return true;

    OWNED is_needed = PyObject_GetAttr(oldest, names.is_needed);
    if (is_needed != Py_False) return is_needed != NULL;
    return PERFORM(get(topics, Topics.topics), names.pop, get(oldest, Topic.key), Py_None);
}

bool note_document(
    PyObject *topics, PyObject *topic, PyObject *revision, PyObject *id, PyObject *encoded
) {
    if (!is_kind_of(topics, &Topics.class)) return raise_unexpected(topics);
    if (!is_kind_of(topic, &Topic.class)) return raise_unexpected(topic);
    uint64_t changes_max;
    if (!read_limit(names.HISTORY_CHANGES_PER_SHARD, &changes_max)) return false;

    OWNED change = pending_change(topics, topic, revision);
    if (change == NULL || !note_change(change, revision, id, encoded)) return false;
    set(topic, Topic.revision, revision);

    OWNED item = acyclic(PyTuple_Pack(HISTORY_ITEMS, revision, id, encoded));
    if (item == NULL || PyList_Append(get(topic, Topic.history), item) < 0) return false;
    PyObject *history = get(topics, Topics._history);
    if (!PERFORM(history, names.append, topic)) return false;
    return (uint64_t)PyObject_Size(history) <= changes_max || forget_oldest_change(topics);
}
