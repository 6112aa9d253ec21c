// Answers committed proposals: the twins of `_apply_and_answer` in node/shards/applier.py,
// `SingleRegisterReply.on_outcome` and `NativeConnection.reply`.
#include "twins.h"

#include "frames.h"

enum { RESPONSE_RESULTS = 1 };
enum { RESULT_INSTANCE_ID = 1, RESULT_EPOCH = 2, RESULT_REVISION = 3 };

static bool apply_and_answer(PyObject *states, PyObject *proposal, PyObject *shards) {
    if (!is_a(proposal, &Proposal.class)) return raise_unexpected(proposal);
    OWNED state = PyObject_GetItem(states, get(proposal, Proposal.shard));
    if (state == NULL) return false;
    OWNED outcome = CALL(
        state, names.apply, get(proposal, Proposal.epoch), get(proposal, Proposal.revision),
        get(proposal, Proposal.record)
    );
    if (outcome == NULL) return false;

    // `Proposal.answer`.
    OWNED waiter = Py_NewRef(get(proposal, Proposal.waiter));
    set(proposal, Proposal.waiter, shared.NO_WAITER);
    return PERFORM(waiter, names.on_outcome, proposal, outcome) &&
           PyDict_SetItem(shards, get(proposal, Proposal.shard), Py_None) == 0;
}

PyObject *twin_apply_and_answer(PyObject *self, PyObject *const *arguments) {
    PyObject *states = arguments[0], *proposals = arguments[1];
    if (!PyList_CheckExact(proposals)) return DECLINED;
    OWNED shards = PyDict_New();
    if (shards == NULL) return NULL;
    for (Py_ssize_t i = 0; i < PyList_Size(proposals); i++) {
        OWNED proposal = Py_NewRef(PyList_GetItem(proposals, i));
        if (!apply_and_answer(states, proposal, shards)) return NULL;
    }
    return Py_NewRef(shards);
}

// `handmade.register_response`.
static PyObject *new_response(Span id, uint64_t epoch, uint64_t revision) {
    size_t result_size = bytes_field_size(RESULT_INSTANCE_ID, id.size) +
                         number_field_size(RESULT_EPOCH, epoch) +
                         number_field_size(RESULT_REVISION, revision);
    Writer to;
    PyObject *response = new_unwritten(bytes_field_size(RESPONSE_RESULTS, result_size), &to);
    if (response == NULL) return NULL;
    write_field_head(&to, RESPONSE_RESULTS, result_size);
    write_bytes_field(&to, RESULT_INSTANCE_ID, id);
    write_number_field(&to, RESULT_EPOCH, epoch);
    write_number_field(&to, RESULT_REVISION, revision);
    return written(response, to);
}

// DONE has no error and no previous instance, so the response is the same with `return_previous`.
PyObject *twin_answer_registration(PyObject *waiter, PyObject *const *arguments) {
    PyObject *proposal = arguments[0], *outcome = arguments[1];
    uint64_t epoch, revision;
    Span id;
    bool is_usual =
        outcome == shared.DONE && is_a(waiter, &SingleRegisterReply.class) &&
        is_a(proposal, &Proposal.class) &&
        is_a(get(proposal, Proposal.record), &InstanceToRegister.class) &&
        as_utf8(get(get(proposal, Proposal.record), InstanceToRegister.instance_id), &id) &&
        as_number(get(proposal, Proposal.epoch), &epoch) &&
        as_number(get(proposal, Proposal.revision), &revision);
    if (!is_usual) return DECLINED;

    OWNED response = new_response(id, epoch, revision);
    OWNED type = new_number(TYPE_REGISTER);
    PyObject *connection = get(waiter, SingleRegisterReply._connection);
    if (!response || !type || !add_to_attribute(connection, names.in_flight, -1)) return NULL;
    return CALL(
        connection, names.reply, type, get(waiter, SingleRegisterReply._request_id), response
    );
}

// Adds a short response to others. The reference handles the first, which schedules the flush.
PyObject *twin_reply(PyObject *connection, PyObject *const *arguments) {
    if (!is_a(connection, &NativeConnection.class)) return DECLINED;
    PyObject *output = get(connection, NativeConnection._output);
    uint64_t type, request_id, output_bytes, chunk_bytes, soft_bytes;
    Span body;
    bool is_usual = PyList_CheckExact(output) && PyList_Size(output) > 0 &&
                    as_number(arguments[0], &type) && type <= UINT16_MAX &&
                    as_number(arguments[1], &request_id) && request_id <= UINT32_MAX &&
                    as_span(arguments[2], &body) &&
                    as_number(get(connection, NativeConnection._output_bytes), &output_bytes);
    if (!is_usual) return DECLINED;
    if (!read_limit(names.FRAME_CHUNK_BYTES, &chunk_bytes)) return NULL;
    if (!read_limit(names.OUTBOUND_SOFT_BYTES, &soft_bytes)) return NULL;
    if (body.size > chunk_bytes || output_bytes + body.size > soft_bytes) return DECLINED;

    OWNED frame = new_response_frame(type, request_id, body);
    if (frame == NULL || PyList_Append(output, frame) < 0) return NULL;
    if (!add_to_slot(connection, NativeConnection._output_bytes, (int64_t)body.size)) return NULL;
    return NONE;
}
