// The steps that a call at the caller and a request at the callee have in common. The references
// are in capabilities/rules/sdk: passage.py, limiting.py and counts.py.
#pragma once

#include "twins.h"

enum { STATUS_MIN = 100, STATUS_MAX = 599 };

// Whether an object is a float.
static inline bool as_seconds(PyObject *object, double *seconds) {
    if (!PyFloat_CheckExact(object)) return false;
    *seconds = PyFloat_AsDouble(object);
    return true;
}

// Whether an object is a status that `STATUS_CLASSES` lists.
static inline bool as_status(PyObject *object, uint64_t *status) {
    return as_number(object, status) && *status >= STATUS_MIN && *status <= STATUS_MAX;
}

static inline bool is_empty_text(PyObject *object) {
    return PyUnicode_CheckExact(object) && PyUnicode_GetLength(object) == 0;
}

static inline bool is_empty_list(PyObject *object) {
    return PyList_CheckExact(object) && PyList_Size(object) == 0;
}

// Runs `step` while it holds the lock of the surroundings, and returns the result of `step`.
typedef PyObject *LockedStep(PyObject *self, PyObject *const *arguments);
PyObject *
under_lock(PyObject *surroundings, LockedStep *step, PyObject *self, PyObject *const *arguments);

// Returns the time as a float.
PyObject *read_clock(PyObject *surroundings);

// Returns whether a new trace is sampled.
PyObject *draw_sample(PyObject *surroundings);

// Returns `route or facts.rpc or template_of(facts.path)`.
PyObject *route_of(PyObject *route, PyObject *facts);

// Returns 1 if a request fits a predicate, 0 if it does not, and -1 with an exception set.
int test_match(PyObject *predicate, PyObject *facts);

// `Passage._pass_limits`, for a new passage whose `_admitted_s` is the present time.
bool pass_limits(PyObject *passage, PyObject *limits, bool *is_held_up);

// A passage that was answered, for `finish`. The objects are borrowed.
typedef struct {
    PyObject *passage, *callee, *route, *version;
    uint64_t status, side;
    PyObject *started, *now;
} Answered;

// Frees the bulkhead places and counts the passage. Returns its series key and its duration.
PyObject *finish(Answered answered);

// Whether the result of `finish` is certainly of no interest to the sink for spans.
bool is_unremarkable(PyObject *surroundings, PyObject *finished, bool is_sampled);

// Whether an object is a Surroundings whose counts the functions above may read.
static inline bool is_usual_surroundings(PyObject *object) {
    return is_a(object, &Surroundings.class) &&
           is_a(get(object, Surroundings.counts), &CallCounts.class);
}

static inline bool has_span_sink(PyObject *surroundings) {
    return get(get(surroundings, Surroundings.counts), CallCounts.span_sink) != Py_None;
}
