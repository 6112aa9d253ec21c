// Handles the frames that a client has sent: the twin of `NativeConnection._handle_frames`.
//
// Consecutive usual registrations form a batch. Python decides once per batch whether the
// connection may write, in `_begin_batch`, and at each change of service whether it may write
// there, in `_admit_to_batch`. Every other frame ends the batch and goes to `on_frame`. So does a
// registration that any check rejects, so that Python reports the error.
#include "twins.h"

#include "frames.h"

typedef enum { FAILED, UNUSUAL, HANDLED } Handling;

// The items of the tuple that `place_of` returns.
enum { PLACE_KEY, PLACE_SHARD, PLACE_ITEMS };

typedef struct {
    PyObject *connection;
    // Owned; the tuple that `_begin_batch` returned, or NULL outside a batch.
    PyObject *context;
    // Its items.
    PyObject *registry, *proposer, *states, *session_id, *time_ms, *apply_version;
    // Owned; the place that was last admitted, or NULL.
    PyObject *admitted;
    // Owned; the encoded service key of the last registration and its place, or NULL.
    PyObject *service, *place;
    int64_t registrations;
    bool has_limits;
    InstanceLimits limits;
    uint64_t in_flight_max, service_bytes_max;
} RequestBatch;

static void clear_batch(RequestBatch *batch) {
    Py_CLEAR(batch->context);
    Py_CLEAR(batch->admitted);
    Py_CLEAR(batch->service);
    Py_CLEAR(batch->place);
    batch->registrations = 0;
}

static bool end_batch(RequestBatch *batch) {
    int64_t count = batch->registrations;
    bool is_counted = count == 0 || add_to_attribute(batch->registry, names.registrations, count);
    clear_batch(batch);
    return is_counted;
}

static bool read_limits(RequestBatch *batch) {
    InstanceLimits *limits = &batch->limits;
    uint64_t small_bytes;
    OWNED weight_max = PyObject_GetItem(shared.limits, names.WEIGHT_MAX);
    if (weight_max == NULL) return false;
    limits->weight_max = PyFloat_AsDouble(weight_max);
    batch->has_limits = !PyErr_Occurred() &&
                        read_limit(names.INSTANCE_ID_CHARS_MAX, &limits->id_chars_max) &&
                        read_limit(names.HOST_BYTES_MAX, &limits->host_bytes_max) &&
                        read_limit(names.ZONE_BYTES_MAX, &limits->zone_bytes_max) &&
                        read_limit(names.VERSION_BYTES_MAX, &limits->version_bytes_max) &&
                        read_limit(names.METADATA_PAIRS_MAX, &limits->pairs_max) &&
                        read_limit(names.METADATA_KEY_BYTES_MAX, &limits->key_bytes_max) &&
                        read_limit(names.METADATA_VALUE_BYTES_MAX, &limits->value_bytes_max) &&
                        read_limit(names.INSTANCE_BYTES_MAX, &limits->bytes_max) &&
                        read_limit(names.INSTANCE_BYTES_SMALL, &small_bytes) &&
                        read_limit(names.IN_FLIGHT_PER_CONNECTION_MAX, &batch->in_flight_max) &&
                        read_limit(names.SERVICE_BYTES_MAX, &batch->service_bytes_max);
    // Only Python knows the node's setting, which is never below this size.
    if (batch->has_limits && small_bytes < limits->bytes_max) limits->bytes_max = small_bytes;
    return batch->has_limits;
}

// Call after a check has raised. Python repeats the check, and sends its error to the client.
static Handling rejected(void) {
    if (!PyErr_ExceptionMatches(shared.SsGovernError)) return FAILED;
    PyErr_Clear();
    return UNUSUAL;
}

static Handling begin_batch(RequestBatch *batch) {
    if (batch->context != NULL) return HANDLED;
    OWNED context = CALL(batch->connection, names._begin_batch);
    if (context == NULL) return FAILED;
    if (context == Py_None) return UNUSUAL;
    int is_unpacked = PyArg_UnpackTuple(
        context, "_begin_batch", 6, 6, &batch->registry, &batch->proposer, &batch->states,
        &batch->session_id, &batch->time_ms, &batch->apply_version
    );
    if (!is_unpacked) return FAILED;
    batch->context = Py_NewRef(context);
    return HANDLED;
}

static Handling find_place(RequestBatch *batch, Span wanted) {
    Span last;
    bool has_last = batch->place != NULL && as_span(batch->service, &last);
    if (has_last && span_equals(last, wanted)) return HANDLED;
    Py_CLEAR(batch->service);
    Py_CLEAR(batch->place);
    batch->service = new_bytes(wanted);
    if (batch->service == NULL) return FAILED;
    OWNED place = PyObject_CallFunctionObjArgs(shared.place_of, batch->service, NULL);
    if (place == NULL) return rejected();
    if (!is_tuple_of(place, PLACE_ITEMS)) return UNUSUAL;
    batch->place = Py_NewRef(place);
    return HANDLED;
}

// The first test of `sizes.check_registered`.
static Handling check_service_size(const RequestBatch *batch, PyObject *place, size_t added_bytes) {
    OWNED state = PyObject_GetItem(batch->states, PyTuple_GetItem(place, PLACE_SHARD));
    if (state == NULL) return FAILED;
    if (!is_a(state, &ShardState.class)) return UNUSUAL;
    PyObject *services = get(state, ShardState.services);
    PyObject *service = PyDict_GetItemWithError(services, PyTuple_GetItem(place, PLACE_KEY));
    if (service == NULL) return PyErr_Occurred() ? FAILED : HANDLED;
    uint64_t size_bytes;
    bool fits = is_a(service, &Service.class) &&
                as_number(get(service, Service.size_bytes), &size_bytes) &&
                size_bytes + added_bytes <= batch->service_bytes_max;
    return fits ? HANDLED : UNUSUAL;
}

// Admission comes last, because it makes the session responsible for the shard.
static Handling admit(RequestBatch *batch, PyObject *place, size_t size_bytes) {
    uint64_t in_flight;
    if (!as_number(get(batch->connection, NativeConnection.in_flight), &in_flight)) return UNUSUAL;
    if (in_flight >= batch->in_flight_max) return UNUSUAL;

    Handling handling = check_service_size(batch, place, size_bytes);
    if (handling != HANDLED) return handling;

    OWNED one = new_number(1);
    OWNED size = new_number(size_bytes);
    if (one == NULL || size == NULL) return FAILED;
    if (!PERFORM(batch->proposer, names.check_capacity, one, size)) return rejected();

    if (place == batch->admitted) return HANDLED;
    PyObject *key = PyTuple_GetItem(place, PLACE_KEY);
    PyObject *shard = PyTuple_GetItem(place, PLACE_SHARD);
    if (!PERFORM(batch->connection, names._admit_to_batch, key, shard)) return rejected();
    OWNED before = batch->admitted;
    batch->admitted = Py_NewRef(place);
    return HANDLED;
}

static bool propose(RequestBatch *batch, PyObject *shard, PyObject *record, uint64_t request_id) {
    OWNED id = new_number(request_id);
    OWNED waiter = id == NULL ? NULL : NEW(SingleRegisterReply, batch->connection, id, Py_False);
    if (waiter == NULL || !PERFORM(batch->proposer, names.propose, shard, record, waiter)) {
        return false;
    }
    batch->registrations++;
    return add_to_slot(batch->connection, NativeConnection.in_flight, 1);
}

static PyObject *new_encoded_instance(const Instance *instance) {
    Writer to;
    PyObject *encoded = new_unwritten(instance_size(instance), &to);
    if (encoded == NULL) return NULL;
    write_instance(&to, instance);
    return written(encoded, to);
}

// `body` is immutable bytes, so that the parser's spans stay valid while Python code runs.
static Handling handle_registration(RequestBatch *batch, uint64_t request_id, PyObject *body) {
    Span request;
    Registration registration;
    const Instance *instance = &registration.instance;
    if (!batch->has_limits && !read_limits(batch)) return FAILED;
    if (!as_span(body, &request)) return UNUSUAL;
    if (!parse_registration(request, &batch->limits, &registration)) return UNUSUAL;

    Handling handling = begin_batch(batch);
    if (handling == HANDLED) handling = find_place(batch, registration.service);
    if (handling != HANDLED) return handling;
    PyObject *place = batch->place;

    OWNED id = new_text(instance->id);
    OWNED encoded = new_encoded_instance(instance);
    OWNED lease_ms = new_number(0);
    if (id == NULL || encoded == NULL || lease_ms == NULL) return FAILED;
    handling = admit(batch, place, (size_t)PyBytes_Size(encoded));
    if (handling != HANDLED) return handling;

    OWNED record =
        NEW(InstanceToRegister, PyTuple_GetItem(place, PLACE_KEY), id, encoded, batch->session_id,
            batch->time_ms, boolean(instance->persistent), boolean(instance->in_traffic), lease_ms,
            Py_None, batch->apply_version, Py_False);
    if (record == NULL) return FAILED;
    return propose(batch, PyTuple_GetItem(place, PLACE_SHARD), record, request_id) ? HANDLED
                                                                                   : FAILED;
}

static bool handle_frame(RequestBatch *batch, const Frame *frame, PyObject *body) {
    if (frame->kind == KIND_REQUEST && frame->type == TYPE_REGISTER) {
        Handling handling = handle_registration(batch, frame->request_id, body);
        if (handling != UNUSUAL) return handling == HANDLED;
    }
    if (!end_batch(batch)) return false;
    OWNED whole = Py_BuildValue(
        "iiiKO", (int)frame->kind, 0, (int)frame->type, (unsigned long long)frame->request_id, body
    );
    return whole != NULL && PERFORM(batch->connection, names.on_frame, whole);
}

static Handling handle_frames(RequestBatch *batch, PyObject *reader) {
    for (;;) {
        Span unread;
        uint64_t body_bytes_max;
        Frame frame;
        if (!as_unread(reader, &unread)) return UNUSUAL;
        if (unread.size == 0) return HANDLED;
        if (!as_number(get(reader, FrameReader.body_bytes_max), &body_bytes_max)) return UNUSUAL;
        if (!parse_frame(&unread, body_bytes_max, &frame)) return UNUSUAL;

        OWNED body = new_bytes(frame.body);
        int64_t frame_bytes = FRAME_HEADER_BYTES + (int64_t)frame.body.size;
        if (body == NULL || !add_to_slot(reader, FrameReader._offset, frame_bytes)) return FAILED;
        if (!handle_frame(batch, &frame, body)) return FAILED;
    }
}

// Unlike other twins this one may decline midway, because the reference continues with the first
// frame that is left: one that is incomplete, has flags, or breaks the protocol.
PyObject *twin_handle_frames(PyObject *connection, PyObject *const *arguments) {
    if (!is_a(connection, &NativeConnection.class)) return DECLINED;
    OWNED reader = Py_NewRef(get(connection, NativeConnection._reader));
    __attribute__((cleanup(clear_batch))) RequestBatch batch = {.connection = connection};
    Handling handling = handle_frames(&batch, reader);
    if (handling == FAILED || !end_batch(&batch)) return NULL;
    return handling == HANDLED ? NONE : DECLINED;
}
