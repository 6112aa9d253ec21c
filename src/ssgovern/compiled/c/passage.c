#include "passage.h"

#include "cells.h"

enum { KEY_STATUS_CLASS = 4, SERVER_ERROR_CLASS = 5 };

PyObject *
under_lock(PyObject *surroundings, LockedStep *step, PyObject *self, PyObject *const *arguments) {
    OWNED lock = Py_NewRef(get(surroundings, Surroundings.lock));
    if (!PERFORM(lock, names.acquire)) return NULL;
    OWNED result = step(self, arguments);
    if (!PyErr_Occurred()) return PERFORM(lock, names.release) ? Py_NewRef(result) : NULL;
    PyObject *type, *error, *traceback;
    PyErr_Fetch(&type, &error, &traceback);
    (void)PERFORM(lock, names.release); // cannot fail: this thread holds the lock
    PyErr_Restore(type, error, traceback);
    return NULL;
}

PyObject *read_clock(PyObject *surroundings) {
    OWNED clock = Py_NewRef(get(surroundings, Surroundings.clock));
    OWNED now = PyObject_CallNoArgs(clock);
    if (now == NULL || !PyFloat_CheckExact(now)) return raise_unexpected(now), NULL;
    return Py_NewRef(now);
}

PyObject *draw_sample(PyObject *surroundings) {
    OWNED drawn = CALL(get(surroundings, Surroundings.rng), names.random);
    if (drawn == NULL) return NULL;
    OWNED share = PyObject_GetAttr(get(surroundings, Surroundings.counts), names.sample_share);
    return share == NULL ? NULL : PyObject_RichCompare(drawn, share, Py_LT);
}

PyObject *route_of(PyObject *route, PyObject *facts) {
    if (!is_empty_text(route)) return Py_NewRef(route);
    OWNED rpc = PyObject_GetAttr(facts, names.rpc);
    if (rpc == NULL || !is_empty_text(rpc)) return Py_XNewRef(rpc);
    OWNED path = PyObject_GetAttr(facts, names.path);
    if (path == NULL) return NULL;
    OWNED known = PyObject_CallFunctionObjArgs(shared.known_template, path, NULL);
    if (known != Py_None) return Py_XNewRef(known);
    return PyObject_CallFunctionObjArgs(shared.template_of, path, NULL);
}

int test_match(PyObject *predicate, PyObject *facts) {
    if (predicate == shared.always) return 1;
    OWNED held = Py_NewRef(predicate);
    OWNED fits = PyObject_CallFunctionObjArgs(held, facts, NULL);
    return fits == NULL ? -1 : PyObject_IsTrue(fits);
}

// --- limiters --------------------------------------------------------------------------------
// The `maybe_` functions handle a limit without keys that admits the request at once. They return 1
// if they did so, 0 if the limiter's own method must decide, and -1 with an exception set.

static int maybe_take_token(PyObject *limiter, PyObject *now) {
    PyObject *full_at = get(limiter, RateLimiter._full_at);
    PyObject *due = PyDict_Check(full_at) ? PyDict_GetItem(full_at, shared.NO_TEXT) : NULL;
    double now_s = PyFloat_AsDouble(now), due_s, room_s, interval_s;
    if (due == NULL || !as_seconds(due, &due_s) ||
        !as_seconds(get(limiter, RateLimiter._room_s), &room_s) ||
        !as_seconds(get(limiter, RateLimiter._interval_s), &interval_s)) {
        return 0;
    }
    if (due_s < now_s) due_s = now_s;
    if (!(due_s - now_s - room_s <= 0.0)) return 0;
    set(limiter, RateLimiter._last_s, now);
    OWNED next = PyFloat_FromDouble(due_s + interval_s);
    return next == NULL || PyObject_SetItem(full_at, shared.NO_TEXT, next) < 0 ? -1 : 1;
}

// Returns a borrowed reference, or NULL without an exception.
static PyObject *places_of(PyObject *bulkhead, PyObject *key) {
    PyObject *places = PyDict_GetItem(get(bulkhead, Bulkhead._places), key);
    return places != NULL && is_a(places, &BulkheadPlaces.class) ? places : NULL;
}

static int maybe_take_place(PyObject *bulkhead) {
    PyObject *places = places_of(bulkhead, shared.NO_TEXT);
    uint64_t in_use, limit, peak;
    if (places == NULL || !as_number(get(places, BulkheadPlaces.in_use), &in_use) ||
        !as_number(get(places, BulkheadPlaces.limit), &limit) ||
        !as_number(get(places, BulkheadPlaces.peak), &peak) || in_use >= limit || in_use >= peak) {
        return 0;
    }
    return add_to_slot(places, BulkheadPlaces.in_use, 1) ? 1 : -1;
}

// Returns the verdict of `Limiter.take`.
static PyObject *take(PyObject *limiter, PyObject *key, PyObject *now) {
    int taken = 0;
    if (key == shared.NO_TEXT) {
        if (is_a(limiter, &RateLimiter.class)) taken = maybe_take_token(limiter, now);
        if (is_a(limiter, &Bulkhead.class)) taken = maybe_take_place(limiter);
    }
    if (taken == 0) return CALL(limiter, names.take, key, now);
    return taken < 0 ? NULL : NONE;
}

// One turn of the loop in `Passage._pass_limits`. `is_held_up` ends the loop.
static bool pass_limit(PyObject *passage, PyObject *limit, bool *is_held_up) {
    if (!is_a(limit, &LimitPlan.class)) return raise_unexpected(limit);
    PyObject *facts = get(passage, Passage._facts);
    int is_fitting = test_match(get(limit, LimitPlan.matches), facts);
    if (is_fitting <= 0) return is_fitting == 0;
    OWNED now = Py_NewRef(get(passage, Passage._admitted_s));
    OWNED key_of = Py_NewRef(get(limit, LimitPlan.key_of));
    OWNED key = key_of == Py_None ? Py_NewRef(shared.NO_TEXT)
                                  : PyObject_CallFunctionObjArgs(key_of, facts, NULL);
    OWNED verdict = key == NULL ? NULL : take(get(limit, LimitPlan.limiter), key, now);
    if (verdict == NULL) return false;
    if (verdict != Py_None) {
        *is_held_up = true;
        return PERFORM(passage, names._hold_up, limit, key, verdict, now);
    }
    OWNED taken = PyTuple_Pack(2, limit, key);
    return taken != NULL && PyList_Append(get(passage, Passage._taken), taken) == 0;
}

bool pass_limits(PyObject *passage, PyObject *limits, bool *is_held_up) {
    *is_held_up = false;
    if (is_tuple_of(limits, 0)) return true;
    OWNED ahead = PyObject_GetIter(limits);
    if (ahead == NULL) return false;
    set(passage, Passage._limits, ahead);
    while (!*is_held_up) {
        OWNED limit = PyIter_Next(ahead);
        if (limit == NULL) return !PyErr_Occurred();
        if (!pass_limit(passage, limit, is_held_up)) return false;
    }
    return true;
}

// --- the end of a passage --------------------------------------------------------------------

static PyObject *new_difference(PyObject *later, PyObject *earlier) {
    double later_s, earlier_s;
    if (!as_seconds(later, &later_s) || !as_seconds(earlier, &earlier_s)) {
        return PyNumber_Subtract(later, earlier);
    }
    return PyFloat_FromDouble(later_s - earlier_s);
}

// `Bulkhead.release`, if the limit has a bulkhead.
static bool release_place(PyObject *passage, PyObject *limit, PyObject *key, PyObject *now) {
    if (!is_a(limit, &LimitPlan.class)) return raise_unexpected(limit);
    PyObject *bulkhead = get(limit, LimitPlan.bulkhead);
    if (bulkhead == Py_None) return true;
    if (is_a(bulkhead, &Bulkhead.class)) {
        OWNED adaptive = PyObject_GetAttr(get(bulkhead, Bulkhead._rule), names.adaptive);
        if (adaptive == NULL) return false;
        PyObject *places = adaptive == Py_None ? places_of(bulkhead, key) : NULL;
        PyObject *queue = places == NULL ? Py_None : get(places, BulkheadPlaces.queue);
        if (PyDict_Check(queue) && PyDict_Size(queue) == 0) {
            return add_to_slot(places, BulkheadPlaces.in_use, -1);
        }
    }
    OWNED duration = new_difference(now, get(passage, Passage._admitted_s));
    return duration != NULL && PERFORM(bulkhead, names.release, key, now, duration);
}

static bool release_places(PyObject *passage, PyObject *now) {
    OWNED taken = Py_NewRef(get(passage, Passage._taken));
    if (!PyList_CheckExact(taken)) return raise_unexpected(taken);
    for (Py_ssize_t i = 0; i < PyList_Size(taken); i++) {
        OWNED pair = Py_NewRef(PyList_GetItem(taken, i));
        if (!is_tuple_of(pair, 2)) return raise_unexpected(pair);
        PyObject *limit = PyTuple_GetItem(pair, 0), *key = PyTuple_GetItem(pair, 1);
        if (!release_place(passage, limit, key, now)) return false;
    }
    return true;
}

// `CallCounts.add`. Python counts the first call of a series and of a cell.
static bool count(PyObject *counts, PyObject *key, PyObject *duration) {
    double duration_s;
    if (is_a(counts, &CallCounts.class) && as_seconds(duration, &duration_s) &&
        duration_s > PyFloat_AsDouble(shared.SHORTEST_S) && isfinite(duration_s)) {
        OWNED cell = PyLong_FromLong(cell_of(duration_s));
        if (cell == NULL) return false;
        OWNED cells = Py_XNewRef(PyDict_GetItem(get(counts, CallCounts._series), key));
        PyObject *before = cells == NULL ? NULL : PyDict_GetItem(cells, cell);
        uint64_t calls;
        if (before != NULL && as_number(before, &calls)) {
            OWNED after = new_number(calls + 1);
            return after != NULL && PyDict_SetItem(cells, cell, after) == 0;
        }
    }
    return PERFORM(counts, names.add, key, duration);
}

static PyObject *new_series_key(const Answered *answered) {
    PyObject *facts = get(answered->passage, Passage._facts);
    OWNED caller = PyObject_GetAttr(facts, names.caller);
    OWNED method = caller == NULL ? NULL : PyObject_GetAttr(facts, names.method);
    OWNED lane = method == NULL ? NULL : PyObject_GetAttr(facts, names.lane);
    OWNED class = lane == NULL ? NULL : new_number(answered->status / 100);
    OWNED side = class == NULL ? NULL : new_number(answered->side);
    if (side == NULL) return NULL;
    return PyTuple_Pack(
        8, caller, answered->callee, answered->route, method, class, lane, answered->version, side
    );
}

PyObject *finish(Answered answered) {
    if (!release_places(answered.passage, answered.now)) return NULL;
    OWNED key = new_series_key(&answered);
    OWNED duration = key == NULL ? NULL : new_difference(answered.now, answered.started);
    PyObject *counts = get(get(answered.passage, Passage._surroundings), Surroundings.counts);
    if (duration == NULL || !count(counts, key, duration)) return NULL;
    return PyTuple_Pack(2, key, duration);
}

bool is_unremarkable(PyObject *surroundings, PyObject *finished, bool is_sampled) {
    PyObject *counts = get(surroundings, Surroundings.counts), *key = PyTuple_GetItem(finished, 0);
    uint64_t class;
    if (is_sampled || !as_number(PyTuple_GetItem(key, KEY_STATUS_CLASS), &class)) return false;
    // Another thread may replace the table, because the lock is not held here.
    OWNED slow_by_key = Py_NewRef(get(counts, CallCounts._slow_s));
    PyObject *slow = PyDict_GetItem(slow_by_key, key);
    double duration_s, slow_s;
    return class != SERVER_ERROR_CLASS && as_seconds(PyTuple_GetItem(finished, 1), &duration_s) &&
           as_seconds(slow == NULL ? shared.SLOW_DEFAULT_S : slow, &slow_s) && duration_s <= slow_s;
}
