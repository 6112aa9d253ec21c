// A request of a governed ASGI application: the twins of `admit_request` in
// capabilities/rules/hooks/asgi_middleware.py, with the constructors of Admission and CallContext,
// and of `Admission.end`.
//
// The usual request carries at most a trace, a caller and a time-out, and its service is no
// entrance of a lane.
#include "passage.h"

#include <math.h>

enum { TRACEPARENT, CALLER, TIMEOUT, USUAL_HEADERS, RARE = USUAL_HEADERS, NOT_CARRIED };
enum { SAMPLED_AT = 54, TIMEOUT_DIGITS_MAX = 9, SEED_BITS = 192, CALLEE_SIDE = 2, NOT_FOUND = 404 };

// `CARRIED` in sdk/context.py, with the usual headers first.
#define NAME(text) {(const uint8_t *)text, sizeof text - 1}
static const Span carried_names[] = {
    NAME("traceparent"), NAME("ssg-caller"),   NAME("ssg-timeout"), NAME("tracestate"),
    NAME("baggage"),     NAME("service-lane"), NAME("ssg-labels"),  NAME("ssg-attempt"),
};

// The values of the usual headers, borrowed from the scope. `at` is NULL for an absent one.
typedef struct {
    Span values[USUAL_HEADERS];
    uint64_t timeout_ms;
} UsualHeaders;

static size_t kind_of(Span name) {
    for (size_t i = 0; i < sizeof carried_names / sizeof *carried_names; i++) {
        if (span_equals(name, carried_names[i])) return i < USUAL_HEADERS ? i : RARE;
    }
    return NOT_CARRIED;
}

static bool as_timeout(Span text, uint64_t *timeout_ms) {
    *timeout_ms = 0;
    if (text.size == 0 || text.size > TIMEOUT_DIGITS_MAX) return false;
    for (size_t i = 0; i < text.size; i++) {
        if (text.at[i] < '0' || text.at[i] > '9') return false;
        *timeout_ms = *timeout_ms * 10 + (uint64_t)(text.at[i] - '0');
    }
    return true;
}

static bool as_usual_headers(PyObject *headers, UsualHeaders *found) {
    if (!PyList_CheckExact(headers)) return false;
    for (Py_ssize_t i = 0, count = PyList_Size(headers); i < count; i++) {
        PyObject *pair = PyList_GetItem(headers, i);
        Span name;
        if (!is_tuple_of(pair, 2) || !as_span(PyTuple_GetItem(pair, 0), &name)) return false;
        size_t kind = kind_of(name);
        if (kind == NOT_CARRIED) continue;
        if (kind == RARE || found->values[kind].at != NULL) return false;
        if (!as_span(PyTuple_GetItem(pair, 1), &found->values[kind])) return false;
    }
    Span timeout = found->values[TIMEOUT];
    return timeout.at == NULL || as_timeout(timeout, &found->timeout_ms);
}

static bool is_usual_guard(PyObject *guard) {
    if (!is_a(guard, &ServiceGuard.class)) return false;
    return is_a(get(guard, ServiceGuard.surroundings), &Surroundings.class) &&
           is_tuple_of(get(guard, ServiceGuard.entrances), 0) &&
           get(guard, ServiceGuard.watches_lag) == Py_False;
}

static bool is_sampled_parent(Span traceparent) {
    if (traceparent.size <= SAMPLED_AT || traceparent.at[SAMPLED_AT] == '\0') return false;
    return strchr("13579bdf", traceparent.at[SAMPLED_AT]) != NULL;
}

static PyObject *new_latin1(Span value) {
    return PyUnicode_DecodeLatin1((const char *)value.at, (Py_ssize_t)value.size, NULL);
}

// Returns the headers that `CallContext.span` reads later. Of the usual ones, that is the trace.
static PyObject *new_carried(Span traceparent) {
    if (traceparent.at == NULL) return PyDict_New();
    OWNED text = new_latin1(traceparent);
    OWNED carried = text == NULL ? NULL : PyDict_New();
    if (carried == NULL || PyDict_SetItem(carried, names.traceparent, text) < 0) return NULL;
    return Py_NewRef(carried);
}

static bool set_facts(PyObject *facts, PyObject *caller_header) {
    OWNED caller = caller_header == Py_None
                       ? Py_NewRef(shared.NO_TEXT)
                       : PyObject_CallFunctionObjArgs(shared.read_caller, caller_header, NULL);
    return caller != NULL && PyObject_SetAttr(facts, names.caller, caller) == 0 &&
           PyObject_SetAttr(facts, names.caller_labels, shared.NO_LABELS) == 0 &&
           PyObject_SetAttr(facts, names.lane, shared.NO_TEXT) == 0;
}

static PyObject *pass_limits_locked(PyObject *admission, PyObject *const *unused) {
    PyObject *limits = get(get(admission, Admission._guard), ServiceGuard.limits);
    bool is_held_up;
    return pass_limits(admission, limits, &is_held_up) ? Py_NewRef(admission) : NULL;
}

PyObject *twin_admit_request(PyObject *unused, PyObject *const *arguments) {
    PyObject *guard = arguments[0], *facts = arguments[1];
    UsualHeaders headers = {0};
    if (!is_usual_guard(guard) || !as_usual_headers(arguments[2], &headers)) return DECLINED;

    // Read the borrowed values before any Python code runs.
    bool has_parent = headers.values[TRACEPARENT].at != NULL;
    bool has_timeout = headers.values[TIMEOUT].at != NULL;
    bool is_parent_sampled = is_sampled_parent(headers.values[TRACEPARENT]);
    OWNED caller_header = headers.values[CALLER].at ? new_latin1(headers.values[CALLER]) : NONE;
    OWNED carried = caller_header == NULL ? NULL : new_carried(headers.values[TRACEPARENT]);
    if (carried == NULL) return NULL;

    OWNED surroundings = Py_NewRef(get(guard, ServiceGuard.surroundings));
    OWNED now = read_clock(surroundings);
    if (now == NULL) return NULL;
    OWNED bits = new_number(SEED_BITS);
    OWNED seed = bits ? CALL(get(surroundings, Surroundings.rng), names.getrandbits, bits) : NULL;
    if (seed == NULL) return NULL;
    OWNED sampled = has_parent ? Py_NewRef(boolean(is_parent_sampled)) : draw_sample(surroundings);
    if (sampled == NULL) return NULL;

    double timeout_s = has_timeout ? (double)headers.timeout_ms / 1000.0 : (double)INFINITY;
    OWNED deadline_s = PyFloat_FromDouble(PyFloat_AsDouble(now) + timeout_s);
    OWNED deadline = has_timeout ? PyList_New(0) : NONE;
    PyObject *empty = shared.NO_TEXT;
    OWNED first = new_number(1);
    OWNED calls = PyList_New(0);
    OWNED taken = PyList_New(0);
    if (!deadline_s || !deadline || !first || !calls || !taken) return NULL;
    if (has_timeout && PyList_Append(deadline, deadline_s) < 0) return NULL;

    OWNED context =
        NEW(CallContext, get(guard, ServiceGuard.identity), carried, seed, Py_None, sampled, empty,
            empty, first, calls, deadline);
    if (context == NULL || !set_facts(facts, caller_header)) return NULL;
    OWNED admission =
        NEW(Admission, guard, surroundings, facts, now, Py_False, Py_False, taken, Py_None, Py_None,
            context, deadline_s, Py_None, now, Py_None);
    if (admission == NULL) return NULL;
    if (is_tuple_of(get(guard, ServiceGuard.limits), 0)) return Py_NewRef(admission);
    return under_lock(surroundings, pass_limits_locked, admission, NULL);
}

// --- end -------------------------------------------------------------------------------------

static bool clear_list(PyObject *list) {
    return list == Py_None || PyList_SetSlice(list, 0, PY_SSIZE_T_MAX, NULL) == 0;
}

// The arguments are the status and the route.
static PyObject *end_locked(PyObject *admission, PyObject *const *arguments) {
    PyObject *guard = get(admission, Admission._guard);
    uint64_t status;
    if (get(admission, Admission._is_ended) != Py_False ||
        get(admission, Admission.ticket) != Py_None ||
        get(admission, Admission.refusal) != Py_None || !as_status(arguments[0], &status) ||
        (status == NOT_FOUND && is_empty_text(arguments[1]))) {
        return DECLINED;
    }
    OWNED version = Py_NewRef(get(guard, ServiceGuard.version));
    OWNED now = read_clock(get(admission, Admission._surroundings));
    OWNED route = now == NULL ? NULL : route_of(arguments[1], get(admission, Admission._facts));
    if (route == NULL) return NULL;
    // Only now, so that a second `end` frees the places if Python code raised above.
    set(admission, Admission._is_ended, Py_True);
    OWNED finished = finish((Answered){
        .passage = admission,
        .callee = get(guard, ServiceGuard.name),
        .route = route,
        .version = version,
        .status = status,
        .side = CALLEE_SIDE,
        .started = get(admission, Admission._started_s),
        .now = now,
    });
    if (finished == NULL || !clear_list(get(admission, Admission._taken))) return NULL;
    return Py_NewRef(finished);
}

PyObject *twin_end_request(PyObject *admission, PyObject *const *arguments) {
    if (!is_a(admission, &Admission.class) || !PyUnicode_CheckExact(arguments[1])) return DECLINED;
    PyObject *surroundings = get(admission, Admission._surroundings);
    OWNED context = Py_NewRef(get(admission, Admission.context));
    if (!is_usual_surroundings(surroundings) || !is_a(context, &CallContext.class) ||
        !is_a(get(admission, Admission._guard), &ServiceGuard.class)) {
        return DECLINED;
    }
    OWNED finished = under_lock(surroundings, end_locked, admission, arguments);
    if (finished == NULL || finished == Py_NotImplemented) return Py_XNewRef(finished);
    if (!clear_list(get(context, CallContext.deadline))) return NULL;
    if (!has_span_sink(surroundings)) return NONE;
    bool is_sampled = get(context, CallContext.is_sampled) != Py_False;
    if (is_empty_list(get(context, CallContext.calls)) &&
        is_unremarkable(surroundings, finished, is_sampled)) {
        return NONE;
    }
    PyObject *key = PyTuple_GetItem(finished, 0), *duration = PyTuple_GetItem(finished, 1);
    return CALL(admission, names._maybe_send_span, key, arguments[0], duration);
}
