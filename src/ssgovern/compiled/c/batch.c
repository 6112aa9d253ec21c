// Loops over the proposals of a batch: the twins of the functions in node/shards/log_driver.py.
#include "twins.h"

PyObject *twin_body_bytes(PyObject *self, PyObject *const *arguments) {
    PyObject *proposals = arguments[0];
    if (!PyList_CheckExact(proposals)) return DECLINED;
    uint64_t size_bytes = 0;
    for (Py_ssize_t i = 0; i < PyList_Size(proposals); i++) {
        PyObject *proposal = PyList_GetItem(proposals, i);
        Span body;
        if (!is_a(proposal, &Proposal.class)) return DECLINED;
        if (!as_span(get(proposal, Proposal.body), &body)) return DECLINED;
        size_bytes += body.size;
    }
    return new_number(size_bytes);
}

PyObject *twin_tails(PyObject *self, PyObject *const *arguments) {
    PyObject *proposals = arguments[0];
    if (!PyList_CheckExact(proposals)) return DECLINED;
    OWNED tails = PyDict_New();
    if (tails == NULL) return NULL;
    for (Py_ssize_t i = 0; i < PyList_Size(proposals); i++) {
        PyObject *proposal = PyList_GetItem(proposals, i);
        if (!is_a(proposal, &Proposal.class)) return DECLINED;
        PyObject *shard = get(proposal, Proposal.shard);
        if (PyDict_SetItem(tails, shard, get(proposal, Proposal.revision)) < 0) return NULL;
    }
    return Py_NewRef(tails);
}

PyObject *twin_log_entries(PyObject *self, PyObject *const *arguments) {
    PyObject *proposals = arguments[0];
    if (!PyList_CheckExact(proposals)) return DECLINED;
    OWNED entries = PyList_New(0);
    if (entries == NULL) return NULL;
    for (Py_ssize_t i = 0; i < PyList_Size(proposals); i++) {
        PyObject *proposal = PyList_GetItem(proposals, i);
        if (!is_a(proposal, &Proposal.class)) return DECLINED;
        OWNED entry = NEW_TUPLE(
            shared.LogEntry, get(proposal, Proposal.shard), get(proposal, Proposal.epoch),
            get(proposal, Proposal.revision), get(proposal, Proposal.body), shared.ENTRY
        );
        if (entry == NULL || PyList_Append(entries, entry) < 0) return NULL;
    }
    return Py_NewRef(entries);
}
