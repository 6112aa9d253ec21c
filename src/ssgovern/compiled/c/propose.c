// Queues records for the log: the twins of `LogDriver.check_capacity` and `LogDriver.propose`.
#include "twins.h"

PyObject *twin_check_capacity(PyObject *driver, PyObject *const *arguments) {
    uint64_t entries, size_bytes, uncommitted, uncommitted_bytes, entries_max, bytes_max;
    bool is_usual = is_a(driver, &LogDriver.class) && get(driver, LogDriver._closing) == Py_False &&
                    is_empty_dict(get(driver, LogDriver._epoch_starts)) &&
                    as_number(get(driver, LogDriver._uncommitted), &uncommitted) &&
                    as_number(get(driver, LogDriver._uncommitted_bytes), &uncommitted_bytes) &&
                    as_number(arguments[0], &entries) && as_number(arguments[1], &size_bytes);
    if (!is_usual) return DECLINED;
    if (!read_limit(names.UNCOMMITTED_ENTRIES_MAX, &entries_max)) return NULL;
    if (!read_limit(names.UNCOMMITTED_BYTES_MAX, &bytes_max)) return NULL;
    if (uncommitted + entries > entries_max) return DECLINED;
    if (uncommitted_bytes + size_bytes > bytes_max) return DECLINED;
    return NONE;
}

// `ReplicatedPrimary.propose`.
static PyObject *
new_proposal(PyObject *primary, PyObject *body, PyObject *record, PyObject *waiter) {
    OWNED retains = PyObject_GetAttr(get(primary, ReplicatedPrimary._settings), names.retains);
    if (retains == NULL || !add_to_slot(primary, ReplicatedPrimary.tail, 1)) return NULL;
    OWNED proposal =
        NEW(Proposal, get(primary, ReplicatedPrimary.shard), get(primary, ReplicatedPrimary.epoch),
            get(primary, ReplicatedPrimary.tail), body, record, waiter);
    if (proposal == NULL) return NULL;
    if (!PERFORM(get(primary, ReplicatedPrimary._waiting), names.append, proposal)) return NULL;
    PyObject *entries = get(get(primary, ReplicatedPrimary._log), ShardLog._entries);
    if (retains == Py_True && PyList_Append(entries, proposal) < 0) return NULL;
    return Py_NewRef(proposal);
}

static bool enqueue(PyObject *driver, PyObject *proposal) {
    PyObject *queue = get(driver, LogDriver._queue);
    bool is_queued =
        PERFORM(queue, names.append, proposal) && add_to_slot(driver, LogDriver._uncommitted, 1) &&
        add_to_slot(
            driver, LogDriver._uncommitted_bytes, PyBytes_Size(get(proposal, Proposal.body))
        );
    // The write loop sleeps only while the queue is empty.
    return is_queued && (PyObject_Size(queue) > 1 || PERFORM(driver, names._wake));
}

PyObject *twin_propose(PyObject *driver, PyObject *const *arguments) {
    PyObject *shard = arguments[0], *record = arguments[1], *waiter = arguments[2];
    bool is_usual = is_a(driver, &LogDriver.class) &&
                    get(driver, LogDriver._epochs_refused) == Py_False &&
                    PyDict_CheckExact(get(driver, LogDriver._primaries));
    if (!is_usual) return DECLINED;

    OWNED body = PyObject_CallFunctionObjArgs(shared.encode_record, record, NULL);
    if (body == NULL) return NULL;
    OWNED primary = Py_XNewRef(PyDict_GetItemWithError(get(driver, LogDriver._primaries), shard));
    bool is_leading = primary != NULL && is_a(primary, &ReplicatedPrimary.class) &&
                      is_a(get(primary, ReplicatedPrimary._log), &ShardLog.class) &&
                      PyObject_Not(get(primary, ReplicatedPrimary.deposed)) == 1;
    if (!is_leading || !PyBytes_CheckExact(body)) return DECLINED;

    OWNED proposal = new_proposal(primary, body, record, waiter);
    return proposal != NULL && enqueue(driver, proposal) ? Py_NewRef(proposal) : NULL;
}
