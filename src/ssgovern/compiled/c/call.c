// A governed call at the caller: the twins of `CallTarget.begin`, and of `headers` and `end` of
// GovernedCall, in capabilities/rules/sdk.
//
// The usual call meets no lane's entrance and no switch, follows a route without a split, a fault
// or a mirror, and is answered at its first attempt. Once a call has taken its tokens, a twin
// cannot decline, so it hands any other case to the step of GovernedCall that comes next.
#include "passage.h"

#include <math.h>

enum { CALLER_SIDE = 1, TRACE_ID_BYTES = 16, ID_BYTES = 24, TRACEPARENT_CHARS = 55 };
enum { FACTS, ROUTE, TIMEOUT_S, IDEMPOTENT, REPLAYABLE }; // the arguments of `begin`

static const double TIMEOUT_ROUNDING_MS = 0.01;

// Returns the first plan of a list whose match fits, or `otherwise`.
static PyObject *first_fitting(
    PyObject *list, const Class *class, Slot match, PyObject *facts, PyObject *otherwise
) {
    OWNED plans = Py_NewRef(list);
    OWNED last_resort = Py_NewRef(otherwise);
    if (!PyList_CheckExact(plans)) return raise_unexpected(plans), NULL;
    for (Py_ssize_t i = 0; i < PyList_Size(plans); i++) {
        OWNED plan = Py_NewRef(PyList_GetItem(plans, i));
        if (!is_a(plan, class)) return raise_unexpected(plan), NULL;
        int is_fitting = test_match(get(plan, match), facts);
        if (is_fitting != 0) return is_fitting < 0 ? NULL : Py_NewRef(plan);
    }
    return Py_NewRef(last_resort);
}

// Counts a call in a SlidingCount.
static bool count_in_window(PyObject *window, PyObject *now) {
    OWNED held = Py_NewRef(window);
    double ends_s;
    if (!is_a(held, &SlidingCount.class) ||
        !as_seconds(get(held, SlidingCount.slice_ends_s), &ends_s)) {
        return raise_unexpected(held);
    }
    if (PyFloat_AsDouble(now) >= ends_s && !PERFORM(held, names.advance, now)) return false;
    return add_to_slot(held, SlidingCount.calls, 1);
}

// Whether a float lies after the present time.
static bool is_ahead(PyObject *time, PyObject *now) {
    double time_s;
    return as_seconds(time, &time_s) && PyFloat_AsDouble(now) < time_s;
}

// --- begin -----------------------------------------------------------------------------------

// `GovernedCall._start_attempt`, for an attempt that is no probe.
static bool start_attempt(PyObject *call, PyObject *upstream, PyObject *now) {
    if (!is_a(upstream, &Upstream.class)) return raise_unexpected(upstream);
    OWNED version = PyObject_GetAttr(get(upstream, Upstream.instance), names.version);
    if (version == NULL) return false;
    PyObject *circuits = get(get(call, GovernedCall._ejection), BreakerGroup.circuits);
    OWNED circuit = Py_XNewRef(PyDict_GetItem(circuits, get(upstream, Upstream.id)));
    uint64_t permit;
    double most_s;
    if (circuit == NULL || !is_a(circuit, &Circuit.class) ||
        !as_number(get(circuit, Circuit.permit), &permit) || permit == 0 ||
        !as_seconds(get(get(call, GovernedCall._plan), CallPlan.attempt_timeout_s), &most_s)) {
        return PERFORM(call, names._start_attempt, upstream, shared.NO_PERMIT, now);
    }
    double left_s = PyFloat_AsDouble(get(call, GovernedCall._deadline_s)) - PyFloat_AsDouble(now);
    if (most_s < left_s) left_s = most_s;
    OWNED timeout = isinf(left_s) ? NONE : PyFloat_FromDouble(left_s);
    if (timeout == NULL || !add_to_slot(upstream, Upstream.in_flight, 1)) return false;
    set(call, GovernedCall.upstream, upstream);
    set(call, GovernedCall._is_loading, Py_True);
    set(call, GovernedCall._version, version);
    set(call, GovernedCall._attempt_s, now);
    set(call, GovernedCall._permit, get(circuit, Circuit.permit));
    set(call, GovernedCall._circuit, circuit);
    set(call, GovernedCall.timeout_s, timeout);
    return true;
}

// Returns the destination of a call whose route needs no further decision, or None.
static PyObject *plain_destination(PyObject *target, PyObject *facts) {
    PyObject *routes = get(target, CallTarget.routes);
    OWNED route = first_fitting(routes, &RoutePlan.class, RoutePlan.matches, facts, Py_None);
    if (route == NULL) return NULL;
    return Py_NewRef(route == Py_None ? shared.ANYWHERE : get(route, RoutePlan.plain));
}

// Returns the pool of a cached selection that is still fresh, or None.
static PyObject *cached_pool(PyObject *call, PyObject *destination, PyObject *now) {
    PyObject *target = get(call, GovernedCall._target);
    PyObject *lane = get(get(call, GovernedCall._context), CallContext.lane);
    PyObject *group = get(target, CallTarget.default_ejection);
    OWNED key = PyTuple_Pack(4, lane, destination, get(call, GovernedCall._plan), group);
    if (key == NULL) return NULL;
    PyObject *selection = PyDict_GetItem(get(target, CallTarget.selections), key);
    bool is_usable = selection != NULL && is_a(selection, &Selection.class) &&
                     is_ahead(get(selection, Selection.fresh_until_s), now) &&
                     is_a(group, &BreakerGroup.class) &&
                     is_ahead(get(group, BreakerGroup.next_probe_s), now) &&
                     is_a(get(selection, Selection.pool), &ZonedPool.class);
    return is_usable ? Py_NewRef(get(selection, Selection.pool)) : NONE;
}

// `GovernedCall._proceed` after the limits. The reference may take over, because it finds no limit
// left to pass, and matching has no effects.
static bool choose_instance(PyObject *call, PyObject *now) {
    PyObject *target = get(call, GovernedCall._target), *facts = get(call, GovernedCall._facts);
    bool has_breakers = !is_empty_list(get(target, CallTarget.breaker_levels)) ||
                        !is_empty_list(get(target, CallTarget.ejections));
    OWNED destination = has_breakers ? NONE : plain_destination(target, facts);
    if (destination == NULL) return false;
    OWNED pool = destination == Py_None ? NONE : cached_pool(call, destination, now);
    if (pool == NULL) return false;
    if (pool == Py_None) return PERFORM(call, names._proceed, now);

    set(call, GovernedCall._routes, get(target, CallTarget.routes));
    set(call, GovernedCall._ejection, get(target, CallTarget.default_ejection));
    set(call, GovernedCall._destination, destination);
    if (!count_in_window(get(target, CallTarget.retries), now)) return false;
    OWNED upstream = PyObject_CallFunctionObjArgs(get(pool, ZonedPool.pick), facts, NULL);
    return upstream != NULL && start_attempt(call, upstream, now);
}

// Whether the deadline of a call is made of floats and lies ahead.
static bool
as_deadline(PyObject *plan, PyObject *timeout, PyObject *context, double now_s, double *at_s) {
    double timeout_s, own_s = (double)INFINITY, inherited_s = (double)INFINITY;
    PyObject *inherited = get(context, CallContext.deadline);
    if (!is_a(plan, &CallPlan.class) || !as_seconds(get(plan, CallPlan.timeout_s), &timeout_s) ||
        (timeout != Py_None && !as_seconds(timeout, &own_s))) {
        return false;
    }
    if (inherited != Py_None && !is_empty_list(inherited)) {
        if (!PyList_CheckExact(inherited) || PyList_Size(inherited) != 1 ||
            !as_seconds(PyList_GetItem(inherited, 0), &inherited_s)) {
            return false;
        }
    }
    *at_s = now_s + (timeout_s < own_s ? timeout_s : own_s);
    if (inherited_s < *at_s) *at_s = inherited_s;
    return now_s < *at_s;
}

// Returns a call with the slots that need no clock and no rule. Its other slots are None.
static PyObject *
new_call(PyObject *target, PyObject *context, PyObject *identity, PyObject *const *arguments) {
    OWNED route = route_of(arguments[ROUTE], arguments[FACTS]);
    if (route == NULL) return NULL;
    OWNED taken = PyList_New(0);
    OWNED nothing = PyTuple_New(0);
    OWNED no_status = new_number(0);
    OWNED call = new_blank(&GovernedCall.class);
    if (!taken || !nothing || !no_status || !call) return NULL;
    set(call, GovernedCall._target, target);
    set(call, GovernedCall._surroundings, get(target, CallTarget.surroundings));
    set(call, GovernedCall._facts, arguments[FACTS]);
    set(call, GovernedCall._route, route);
    set(call, GovernedCall._idempotent, arguments[IDEMPOTENT]);
    set(call, GovernedCall._replayable, arguments[REPLAYABLE]);
    set(call, GovernedCall._taken, taken);
    set(call, GovernedCall._tried, nothing);
    set(call, GovernedCall._permits, nothing);
    set(call, GovernedCall._status, no_status);
    set(call, GovernedCall._error, shared.NO_TEXT);
    set(call, GovernedCall._version, shared.NO_TEXT);
    set(call, GovernedCall._traceparent, shared.NO_TEXT);
    set(call, GovernedCall._is_ended, Py_False);
    set(call, GovernedCall._is_loading, Py_False);
    set(call, GovernedCall._has_rare_headers, Py_False);
    set(call, GovernedCall._context, context);
    set(call, GovernedCall._identity, identity);
    return Py_NewRef(call);
}

static bool set_facts(PyObject *facts, PyObject *context, PyObject *identity) {
    PyObject *labels = get(identity, CallerIdentity.labels);
    return PyObject_SetAttr(facts, names.caller, get(identity, CallerIdentity.name)) == 0 &&
           PyObject_SetAttr(facts, names.caller_labels, labels) == 0 &&
           PyObject_SetAttr(facts, names.lane, get(context, CallContext.lane)) == 0;
}

static PyObject *begin_locked(PyObject *target, PyObject *const *arguments) {
    PyObject *surroundings = get(target, CallTarget.surroundings), *facts = arguments[FACTS];
    if (!is_tuple_of(get(target, CallTarget.entrances), 0) ||
        !is_empty_list(get(target, CallTarget.switches))) {
        return DECLINED;
    }
    OWNED context = PyObject_CallNoArgs(shared.current_context);
    if (context == NULL) return NULL;
    if (!is_a(context, &CallContext.class)) return DECLINED;
    PyObject *serving = get(context, CallContext.identity);
    OWNED identity =
        Py_NewRef(serving == Py_None ? get(surroundings, Surroundings.identity) : serving);
    if (!is_a(identity, &CallerIdentity.class)) return DECLINED;
    // If the twin declines below, the reference sets the same facts again.
    OWNED now = set_facts(facts, context, identity) ? read_clock(surroundings) : NULL;
    if (now == NULL) return NULL;
    OWNED plan = first_fitting(
        get(target, CallTarget.calls), &CallPlan.class, CallPlan.matches, facts,
        get(target, CallTarget.default_call)
    );
    if (plan == NULL) return NULL;
    double deadline_s;
    if (!as_deadline(plan, arguments[TIMEOUT_S], context, PyFloat_AsDouble(now), &deadline_s)) {
        return DECLINED;
    }

    OWNED deadline = PyFloat_FromDouble(deadline_s);
    OWNED call = deadline == NULL ? NULL : new_call(target, context, identity, arguments);
    if (call == NULL) return NULL;
    set(call, GovernedCall._started_s, now);
    set(call, GovernedCall._admitted_s, now);
    set(call, GovernedCall._plan, plan);
    set(call, GovernedCall._deadline_s, deadline);
    bool is_held_up;
    if (!pass_limits(call, get(target, CallTarget.limits), &is_held_up)) return NULL;
    return is_held_up || choose_instance(call, now) ? Py_NewRef(call) : NULL;
}

PyObject *twin_begin_call(PyObject *target, PyObject *const *arguments) {
    if (!is_a(target, &CallTarget.class) || !PyUnicode_CheckExact(arguments[ROUTE]) ||
        !is_usual_surroundings(get(target, CallTarget.surroundings))) {
        return DECLINED;
    }
    return under_lock(get(target, CallTarget.surroundings), begin_locked, target, arguments);
}

// --- headers ---------------------------------------------------------------------------------

static bool is_usual_call(PyObject *call) {
    return is_a(call, &GovernedCall.class) &&
           is_a(get(call, GovernedCall._target), &CallTarget.class) &&
           is_a(get(call, GovernedCall._context), &CallContext.class) &&
           is_usual_surroundings(get(call, GovernedCall._surroundings));
}

// Returns the `traceparent` header of a new trace.
static PyObject *new_traceparent(PyObject *surroundings) {
    static const char digits[] = "0123456789abcdef";
    OWNED bits = new_number(8 * ID_BYTES);
    OWNED size = new_number(ID_BYTES);
    if (bits == NULL || size == NULL) return NULL;
    OWNED drawn = CALL(get(surroundings, Surroundings.rng), names.getrandbits, bits);
    OWNED bytes = drawn == NULL ? NULL : CALL(drawn, names.to_bytes, size);
    Span ids;
    if (bytes == NULL || !as_span(bytes, &ids) || ids.size != ID_BYTES) {
        return raise_unexpected(bytes), NULL;
    }
    OWNED sampled = draw_sample(surroundings);
    if (sampled == NULL) return NULL;
    char text[] = "00-tttttttttttttttttttttttttttttttt-ssssssssssssssss-00";
    _Static_assert(sizeof text == TRACEPARENT_CHARS + 1, "the template has the header's length");
    for (size_t i = 0; i < ID_BYTES; i++) {
        size_t at = 2 * i + (i < TRACE_ID_BYTES ? 3 : 4);
        text[at] = digits[ids.at[i] >> 4];
        text[at + 1] = digits[ids.at[i] & 15];
    }
    if (sampled == Py_True) text[TRACEPARENT_CHARS - 1] = '1';
    return PyUnicode_FromStringAndSize(text, TRACEPARENT_CHARS);
}

// `GovernedCall._start_trace`. Python handles every call that has a parent or a lane.
static PyObject *start_trace(PyObject *call) {
    PyObject *facts = get(call, GovernedCall._facts);
    if (get(get(call, GovernedCall._context), CallContext.identity) != Py_None ||
        PyDict_GetItem(PyImport_GetModuleDict(), shared.OPENTELEMETRY) != NULL ||
        !is_tuple_of(get(get(call, GovernedCall._target), CallTarget.sent_labels), 0)) {
        return CALL(call, names._start_trace);
    }
    OWNED lane = PyObject_GetAttr(facts, names.lane);
    OWNED own = lane == NULL ? NULL : CALL(facts, names.header, names.traceparent);
    if (own == NULL) return NULL;
    if (own != Py_None || !is_empty_text(lane)) return CALL(call, names._start_trace);
    OWNED traceparent = new_traceparent(get(call, GovernedCall._surroundings));
    if (traceparent == NULL) return NULL;
    set(call, GovernedCall._parent, Py_None);
    set(call, GovernedCall._traceparent, traceparent);
    return Py_NewRef(traceparent);
}

static bool append_timeout(PyObject *headers, double timeout_s) {
    OWNED left_ms = PyLong_FromDouble(floor(timeout_s * 1000.0 + TIMEOUT_ROUNDING_MS));
    if (left_ms == NULL) return false;
    OWNED forms = PyObject_CallFunctionObjArgs(shared.timeout_header, left_ms, NULL);
    if (forms == NULL || !is_tuple_of(forms, 2)) return raise_unexpected(forms);
    return PyList_Append(headers, PyTuple_GetItem(forms, 0)) == 0;
}

PyObject *twin_call_headers(PyObject *call, PyObject *const *unused) {
    if (!is_usual_call(call) || !is_empty_text(get(call, GovernedCall._traceparent))) {
        return DECLINED;
    }
    PyObject *identity = get(call, GovernedCall._identity);
    bool has_timeout = get(call, GovernedCall.timeout_s) != Py_None;
    double timeout_s = 0.0;
    if (!is_a(identity, &CallerIdentity.class) ||
        (has_timeout && !as_seconds(get(call, GovernedCall.timeout_s), &timeout_s))) {
        return DECLINED;
    }
    OWNED traceparent = start_trace(call);
    OWNED first = traceparent == NULL ? NULL : PyTuple_Pack(2, names.traceparent, traceparent);
    OWNED headers = first == NULL ? NULL : PyList_New(0);
    if (headers == NULL || PyList_Append(headers, first) < 0) return NULL;
    bool is_named = !is_empty_text(get(identity, CallerIdentity.name));
    if (is_named && PyList_Append(headers, get(identity, CallerIdentity.header)) < 0) return NULL;
    if (has_timeout && !append_timeout(headers, timeout_s)) return NULL;
    if (get(call, GovernedCall._has_rare_headers) == Py_False) return Py_NewRef(headers);
    OWNED rare = CALL(call, names._rare_headers);
    return rare == NULL ? NULL : PySequence_InPlaceConcat(headers, rare);
}

// --- end -------------------------------------------------------------------------------------

// `Circuit.record_success`.
static bool record_success(PyObject *circuit, PyObject *permit, PyObject *now) {
    if (!is_a(circuit, &Circuit.class) || get(circuit, Circuit.permit) != permit) {
        return PERFORM(circuit, names.record_success, permit, now);
    }
    OWNED zero = new_number(0);
    if (zero == NULL || !count_in_window(get(circuit, Circuit.window), now)) return false;
    set(circuit, Circuit._in_a_row, zero);
    return true;
}

static PyObject *end_locked(PyObject *call, PyObject *const *unused) {
    OWNED upstream = Py_NewRef(get(call, GovernedCall.upstream));
    OWNED circuit = Py_NewRef(get(call, GovernedCall._circuit));
    OWNED permit = Py_NewRef(get(call, GovernedCall._permit));
    OWNED version = Py_NewRef(get(call, GovernedCall._version));
    uint64_t status;
    if (get(call, GovernedCall._is_ended) != Py_False ||
        get(call, GovernedCall._is_loading) != Py_True ||
        !as_status(get(call, GovernedCall._status), &status) ||
        !is_tuple_of(get(call, GovernedCall._permits), 0) || !is_a(upstream, &Upstream.class)) {
        return DECLINED;
    }
    set(call, GovernedCall._is_ended, Py_True);
    set(call, GovernedCall._is_loading, Py_False);
    OWNED now = read_clock(get(call, GovernedCall._surroundings));
    if (now == NULL || !add_to_slot(upstream, Upstream.in_flight, -1)) return NULL;
    if (circuit != Py_None && !record_success(circuit, permit, now)) return NULL;
    return finish((Answered){
        .passage = call,
        .callee = get(get(call, GovernedCall._target), CallTarget.name),
        .route = get(call, GovernedCall._route),
        .version = version,
        .status = status,
        .side = CALLER_SIDE,
        .started = get(call, GovernedCall._started_s),
        .now = now,
    });
}

PyObject *twin_end_call(PyObject *call, PyObject *const *arguments) {
    if (!is_usual_call(call)) return DECLINED;
    PyObject *surroundings = get(call, GovernedCall._surroundings);
    OWNED finished = under_lock(surroundings, end_locked, call, arguments);
    if (finished == NULL || finished == Py_NotImplemented) return Py_XNewRef(finished);
    if (!has_span_sink(surroundings)) return NONE;
    // A call inside a request is remembered, in case the request's own span is kept.
    Span trace;
    if (get(get(call, GovernedCall._context), CallContext.identity) == Py_None &&
        as_utf8(get(call, GovernedCall._traceparent), &trace) && trace.size > 0 &&
        is_unremarkable(surroundings, finished, trace.at[trace.size - 1] == '1')) {
        return NONE;
    }
    PyObject *key = PyTuple_GetItem(finished, 0), *duration = PyTuple_GetItem(finished, 1);
    return CALL(call, names._maybe_send_span, key, duration);
}
