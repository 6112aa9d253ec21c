// Starts a request of a governed ASGI application: the twin of `admit_request` in
// capabilities/rules/hooks/asgi_middleware.py, with the constructors of Admission and CallContext.
//
// The usual request carries at most a trace, a caller and a time-out, and its service is no
// entrance of a lane. The limiters decide in Python.
#include "twins.h"

#include <math.h>

enum { TRACEPARENT, CALLER, TIMEOUT, USUAL_HEADERS, RARE = USUAL_HEADERS, NOT_CARRIED };
enum { SAMPLED_AT = 54, TIMEOUT_DIGITS_MAX = 9, SEED_BITS = 192 };

// `CARRIED` in sdk/context.py, with the usual headers first.
static const char *const carried_names[] = {
    "traceparent", "ssg-caller",   "ssg-timeout", "tracestate",
    "baggage",     "service-lane", "ssg-labels",  "ssg-attempt",
};

// The values of the usual headers, borrowed from the scope. `at` is NULL for an absent one.
typedef struct {
    Span values[USUAL_HEADERS];
    uint64_t timeout_ms;
} UsualHeaders;

static size_t kind_of(Span name) {
    for (size_t i = 0; i < sizeof carried_names / sizeof *carried_names; i++) {
        Span known = {(const uint8_t *)carried_names[i], strlen(carried_names[i])};
        if (span_equals(name, known)) return i < USUAL_HEADERS ? i : RARE;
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

// Returns the dict of the headers, and in `caller` a borrowed value of it or NULL.
static PyObject *new_carried(const UsualHeaders *headers, PyObject **caller) {
    static PyObject *keys[USUAL_HEADERS];
    OWNED carried = PyDict_New();
    if (carried == NULL) return NULL;
    for (size_t i = 0; i < USUAL_HEADERS; i++) {
        Span value = headers->values[i];
        if (value.at == NULL) continue;
        if (keys[i] == NULL) keys[i] = PyUnicode_InternFromString(carried_names[i]);
        OWNED text = PyUnicode_DecodeLatin1((const char *)value.at, (Py_ssize_t)value.size, NULL);
        if (!keys[i] || !text || PyDict_SetItem(carried, keys[i], text) < 0) return NULL;
        if (i == CALLER) *caller = text;
    }
    return Py_NewRef(carried);
}

// Decides whether a request that starts a trace is sampled.
static PyObject *draw_sample(PyObject *surroundings) {
    OWNED drawn = CALL(get(surroundings, Surroundings.rng), names.random);
    if (drawn == NULL) return NULL;
    OWNED share = PyObject_GetAttr(get(surroundings, Surroundings.counts), names.sample_share);
    return share == NULL ? NULL : PyObject_RichCompare(drawn, share, Py_LT);
}

static bool set_facts(PyObject *facts, PyObject *caller_header, PyObject *empty) {
    OWNED caller = caller_header == NULL
                       ? Py_NewRef(empty)
                       : PyObject_CallFunctionObjArgs(shared.read_caller, caller_header, NULL);
    return caller != NULL && PyObject_SetAttr(facts, names.caller, caller) == 0 &&
           PyObject_SetAttr(facts, names.caller_labels, shared.NO_LABELS) == 0 &&
           PyObject_SetAttr(facts, names.lane, empty) == 0;
}

// One turn of the loop in `Passage._pass_limits`. `is_held_up` ends the loop.
static bool pass_limit(PyObject *admission, PyObject *limit, PyObject *empty, bool *is_held_up) {
    if (!is_a(limit, &LimitPlan.class)) return raise_unexpected(limit);
    PyObject *facts = get(admission, Admission._facts), *now = get(admission, Admission._started_s);
    OWNED matches = Py_NewRef(get(limit, LimitPlan.matches));
    if (matches != shared.always) {
        OWNED fits = PyObject_CallFunctionObjArgs(matches, facts, NULL);
        int is_fitting = fits == NULL ? -1 : PyObject_IsTrue(fits);
        if (is_fitting <= 0) return is_fitting == 0;
    }
    OWNED key_of = Py_NewRef(get(limit, LimitPlan.key_of));
    OWNED key =
        key_of == Py_None ? Py_NewRef(empty) : PyObject_CallFunctionObjArgs(key_of, facts, NULL);
    OWNED verdict = key == NULL ? NULL : CALL(get(limit, LimitPlan.limiter), names.take, key, now);
    if (verdict == NULL) return false;
    if (verdict != Py_None) {
        *is_held_up = true;
        return PERFORM(admission, names._hold_up, limit, key, verdict, now);
    }
    OWNED taken = PyTuple_Pack(2, limit, key);
    return taken != NULL && PyList_Append(get(admission, Admission._taken), taken) == 0;
}

static bool pass_limits(PyObject *admission, PyObject *guard, PyObject *empty) {
    OWNED ahead = PyObject_GetIter(get(guard, ServiceGuard.limits));
    if (ahead == NULL) return false;
    set(admission, Admission._limits, ahead);
    for (bool is_held_up = false; !is_held_up;) {
        OWNED limit = PyIter_Next(ahead);
        if (limit == NULL) return !PyErr_Occurred();
        if (!pass_limit(admission, limit, empty, &is_held_up)) return false;
    }
    return true;
}

static bool pass_limits_locked(PyObject *admission, PyObject *guard, PyObject *empty) {
    OWNED lock = Py_NewRef(get(get(admission, Admission._surroundings), Surroundings.lock));
    if (!PERFORM(lock, names.acquire)) return false;
    if (pass_limits(admission, guard, empty)) return PERFORM(lock, names.release);
    PyObject *type, *error, *traceback;
    PyErr_Fetch(&type, &error, &traceback);
    (void)PERFORM(lock, names.release); // cannot fail: this thread holds the lock
    PyErr_Restore(type, error, traceback);
    return false;
}

PyObject *twin_admit_request(PyObject *unused, PyObject *const *arguments) {
    PyObject *guard = arguments[0], *facts = arguments[1], *caller_header = NULL;
    UsualHeaders headers = {0};
    if (!is_usual_guard(guard) || !as_usual_headers(arguments[2], &headers)) return DECLINED;

    // Read the borrowed values before any Python code runs.
    bool has_parent = headers.values[TRACEPARENT].at != NULL;
    bool has_timeout = headers.values[TIMEOUT].at != NULL;
    bool is_parent_sampled = is_sampled_parent(headers.values[TRACEPARENT]);
    OWNED carried = new_carried(&headers, &caller_header);
    if (carried == NULL) return NULL;

    OWNED surroundings = Py_NewRef(get(guard, ServiceGuard.surroundings));
    OWNED now = PyObject_CallNoArgs(get(surroundings, Surroundings.clock));
    if (now == NULL || !PyFloat_Check(now)) return raise_unexpected(now), NULL;
    OWNED bits = new_number(SEED_BITS);
    OWNED seed = bits ? CALL(get(surroundings, Surroundings.rng), names.getrandbits, bits) : NULL;
    if (seed == NULL) return NULL;
    OWNED sampled = has_parent ? Py_NewRef(boolean(is_parent_sampled)) : draw_sample(surroundings);
    if (sampled == NULL) return NULL;

    double timeout_s = has_timeout ? (double)headers.timeout_ms / 1000.0 : (double)INFINITY;
    OWNED deadline_s = PyFloat_FromDouble(PyFloat_AsDouble(now) + timeout_s);
    OWNED deadline = has_timeout ? PyList_New(0) : NONE;
    OWNED empty = PyUnicode_FromStringAndSize("", 0);
    OWNED first = new_number(1);
    OWNED calls = PyList_New(0);
    OWNED taken = PyList_New(0);
    if (!deadline_s || !deadline || !empty || !first || !calls || !taken) return NULL;
    if (has_timeout && PyList_Append(deadline, deadline_s) < 0) return NULL;

    OWNED context =
        NEW(CallContext, get(guard, ServiceGuard.identity), carried, seed, Py_None, sampled, empty,
            empty, first, calls, deadline);
    if (context == NULL || !set_facts(facts, caller_header, empty)) return NULL;
    OWNED admission =
        NEW(Admission, guard, surroundings, facts, now, Py_False, Py_False, taken, Py_None, Py_None,
            context, deadline_s, Py_None, now, Py_None);
    if (admission == NULL) return NULL;
    bool has_limits = !is_tuple_of(get(guard, ServiceGuard.limits), 0);
    if (has_limits && !pass_limits_locked(admission, guard, empty)) return NULL;
    return Py_NewRef(admission);
}
