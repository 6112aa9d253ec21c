// Handles the frames that a client has sent: the twin of `NativeConnection._handle_frames`.
//
// Consecutive usual registrations form a streak. Python decides once per streak whether the
// connection may write, in `_begin_streak`, and at each change of service whether it may write
// there, in `_admit_to_streak`. Every other frame ends the streak and goes to `on_frame`. So does a
// registration that any check rejects, so that Python reports the error.
#include "twins.h"

#include "frames.h"

typedef enum { FAILED, UNUSUAL, HANDLED } Handling;

// The items of the tuple that `place_of` returns.
enum { PLACE_KEY, PLACE_SHARD, PLACE_ITEMS };

typedef struct {
    PyObject *connection;
    // Owned; the tuple that `_begin_streak` returned, or NULL outside a streak.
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
} Streak;

static void clear_streak(Streak *streak) {
    Py_CLEAR(streak->context);
    Py_CLEAR(streak->admitted);
    Py_CLEAR(streak->service);
    Py_CLEAR(streak->place);
    streak->registrations = 0;
}

static bool end_streak(Streak *streak) {
    int64_t count = streak->registrations;
    bool is_counted = count == 0 || add_to_attribute(streak->registry, names.registrations, count);
    clear_streak(streak);
    return is_counted;
}

static bool read_limits(Streak *streak) {
    InstanceLimits *limits = &streak->limits;
    uint64_t small_bytes;
    OWNED weight_max = PyObject_GetItem(shared.limits, names.WEIGHT_MAX);
    if (weight_max == NULL) return false;
    limits->weight_max = PyFloat_AsDouble(weight_max);
    streak->has_limits = !PyErr_Occurred() &&
                         read_limit(names.INSTANCE_ID_CHARS_MAX, &limits->id_chars_max) &&
                         read_limit(names.HOST_BYTES_MAX, &limits->host_bytes_max) &&
                         read_limit(names.ZONE_BYTES_MAX, &limits->zone_bytes_max) &&
                         read_limit(names.VERSION_BYTES_MAX, &limits->version_bytes_max) &&
                         read_limit(names.METADATA_PAIRS_MAX, &limits->pairs_max) &&
                         read_limit(names.METADATA_KEY_BYTES_MAX, &limits->key_bytes_max) &&
                         read_limit(names.METADATA_VALUE_BYTES_MAX, &limits->value_bytes_max) &&
                         read_limit(names.INSTANCE_BYTES_MAX, &limits->bytes_max) &&
                         read_limit(names.INSTANCE_BYTES_SMALL, &small_bytes) &&
                         read_limit(names.IN_FLIGHT_PER_CONNECTION_MAX, &streak->in_flight_max) &&
                         read_limit(names.SERVICE_BYTES_MAX, &streak->service_bytes_max);
    // Only Python knows the node's setting, which is never below this size.
    if (streak->has_limits && small_bytes < limits->bytes_max) limits->bytes_max = small_bytes;
    return streak->has_limits;
}

// Call after a check has raised. Python repeats the check, and sends its error to the client.
static Handling rejected(void) {
    if (!PyErr_ExceptionMatches(shared.SsGovernError)) return FAILED;
    PyErr_Clear();
    return UNUSUAL;
}

static Handling begin_streak(Streak *streak) {
    if (streak->context != NULL) return HANDLED;
    OWNED context = CALL(streak->connection, names._begin_streak);
    if (context == NULL) return FAILED;
    if (context == Py_None) return UNUSUAL;
    int is_unpacked = PyArg_UnpackTuple(
        context, "_begin_streak", 6, 6, &streak->registry, &streak->proposer, &streak->states,
        &streak->session_id, &streak->time_ms, &streak->apply_version
    );
    if (!is_unpacked) return FAILED;
    streak->context = Py_NewRef(context);
    return HANDLED;
}

static Handling find_place(Streak *streak, Span wanted) {
    Span last;
    bool has_last = streak->place != NULL && as_span(streak->service, &last);
    if (has_last && span_equals(last, wanted)) return HANDLED;
    Py_CLEAR(streak->service);
    Py_CLEAR(streak->place);
    streak->service = new_bytes(wanted);
    if (streak->service == NULL) return FAILED;
    OWNED place = PyObject_CallFunctionObjArgs(shared.place_of, streak->service, NULL);
    if (place == NULL) return rejected();
    if (!is_tuple_of(place, PLACE_ITEMS)) return UNUSUAL;
    streak->place = Py_NewRef(place);
    return HANDLED;
}

// The first test of `sizes.check_registered`.
static Handling check_service_size(const Streak *streak, PyObject *place, size_t added_bytes) {
    OWNED state = PyObject_GetItem(streak->states, PyTuple_GetItem(place, PLACE_SHARD));
    if (state == NULL) return FAILED;
    if (!is_a(state, &ShardState.class)) return UNUSUAL;
    PyObject *services = get(state, ShardState.services);
    PyObject *service = PyDict_GetItemWithError(services, PyTuple_GetItem(place, PLACE_KEY));
    if (service == NULL) return PyErr_Occurred() ? FAILED : HANDLED;
    uint64_t size_bytes;
    bool fits = is_a(service, &Service.class) &&
                as_number(get(service, Service.size_bytes), &size_bytes) &&
                size_bytes + added_bytes <= streak->service_bytes_max;
    return fits ? HANDLED : UNUSUAL;
}

// Admission comes last, because it makes the session responsible for the shard.
static Handling admit(Streak *streak, PyObject *place, size_t size_bytes) {
    uint64_t in_flight;
    if (!as_number(get(streak->connection, NativeConnection.in_flight), &in_flight)) return UNUSUAL;
    if (in_flight >= streak->in_flight_max) return UNUSUAL;

    Handling handling = check_service_size(streak, place, size_bytes);
    if (handling != HANDLED) return handling;

    OWNED one = new_number(1);
    OWNED size = new_number(size_bytes);
    if (one == NULL || size == NULL) return FAILED;
    if (!PERFORM(streak->proposer, names.check_room, one, size)) return rejected();

    if (place == streak->admitted) return HANDLED;
    PyObject *key = PyTuple_GetItem(place, PLACE_KEY);
    PyObject *shard = PyTuple_GetItem(place, PLACE_SHARD);
    if (!PERFORM(streak->connection, names._admit_to_streak, key, shard)) return rejected();
    OWNED before = streak->admitted;
    streak->admitted = Py_NewRef(place);
    return HANDLED;
}

static bool propose(Streak *streak, PyObject *shard, PyObject *record, uint64_t request_id) {
    OWNED id = new_number(request_id);
    OWNED waiter = id == NULL ? NULL : NEW(SingleRegisterReply, streak->connection, id, Py_False);
    if (waiter == NULL || !PERFORM(streak->proposer, names.propose, shard, record, waiter)) {
        return false;
    }
    streak->registrations++;
    return add_to_slot(streak->connection, NativeConnection.in_flight, 1);
}

static PyObject *new_encoded_instance(const Instance *instance) {
    Writer to;
    PyObject *encoded = new_unwritten(instance_size(instance), &to);
    if (encoded == NULL) return NULL;
    write_instance(&to, instance);
    return written(encoded, to);
}

// `body` is immutable bytes, so that the parser's spans stay valid while Python code runs.
static Handling handle_registration(Streak *streak, uint64_t request_id, PyObject *body) {
    Span request;
    Registration registration;
    const Instance *instance = &registration.instance;
    if (!streak->has_limits && !read_limits(streak)) return FAILED;
    if (!as_span(body, &request)) return UNUSUAL;
    if (!parse_registration(request, &streak->limits, &registration)) return UNUSUAL;

    Handling handling = begin_streak(streak);
    if (handling == HANDLED) handling = find_place(streak, registration.service);
    if (handling != HANDLED) return handling;
    PyObject *place = streak->place;

    OWNED id = new_text(instance->id);
    OWNED encoded = new_encoded_instance(instance);
    OWNED lease_ms = new_number(0);
    if (id == NULL || encoded == NULL || lease_ms == NULL) return FAILED;
    handling = admit(streak, place, (size_t)PyBytes_Size(encoded));
    if (handling != HANDLED) return handling;

    OWNED record =
        NEW(InstanceToRegister, PyTuple_GetItem(place, PLACE_KEY), id, encoded, streak->session_id,
            streak->time_ms, boolean(instance->persistent), boolean(instance->in_traffic), lease_ms,
            Py_None, streak->apply_version, Py_False);
    if (record == NULL) return FAILED;
    return propose(streak, PyTuple_GetItem(place, PLACE_SHARD), record, request_id) ? HANDLED
                                                                                    : FAILED;
}

static bool handle_frame(Streak *streak, const Frame *frame, PyObject *body) {
    if (frame->kind == KIND_REQUEST && frame->type == TYPE_REGISTER) {
        Handling handling = handle_registration(streak, frame->request_id, body);
        if (handling != UNUSUAL) return handling == HANDLED;
    }
    if (!end_streak(streak)) return false;
    OWNED whole = Py_BuildValue(
        "iiiKO", (int)frame->kind, 0, (int)frame->type, (unsigned long long)frame->request_id, body
    );
    return whole != NULL && PERFORM(streak->connection, names.on_frame, whole);
}

static Handling handle_frames(Streak *streak, PyObject *reader) {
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
        if (!handle_frame(streak, &frame, body)) return FAILED;
    }
}

// Unlike other twins this one may decline midway, because the reference continues with the first
// frame that is left: one that is incomplete, has flags, or breaks the protocol.
PyObject *twin_handle_frames(PyObject *connection, PyObject *const *arguments) {
    if (!is_a(connection, &NativeConnection.class)) return DECLINED;
    OWNED reader = Py_NewRef(get(connection, NativeConnection._reader));
    __attribute__((cleanup(clear_streak))) Streak streak = {.connection = connection};
    Handling handling = handle_frames(&streak, reader);
    if (handling == FAILED || !end_streak(&streak)) return NULL;
    return handling == HANDLED ? NONE : DECLINED;
}
