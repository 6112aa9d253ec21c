// Access to Python objects from C, through the stable ABI, so that one binary serves every
// supported Python.
//
// Conventions of all files that include this one:
// - A variable marked OWNED holds a reference, which is released at the end of its scope. Every
//   other pointer is borrowed.
// - A function that returns an object returns a new reference, or NULL with an exception set.
// - A function that returns bool and is named by a verb returns false with an exception set.
//   `is_` and `as_` functions only answer a question, and never set one.
#pragma once

// In later versions of the stable ABI, each change of a reference count is a function call.
#define Py_LIMITED_API 0x030B0000
#define PY_SSIZE_T_CLEAN
#include <Python.h>

#include "bytes.h"
#include "shared.h"

static inline void release(PyObject **object) {
    Py_XDECREF(*object);
}

#define OWNED __attribute__((cleanup(release))) PyObject *

// --- values passed in by Python --------------------------------------------------------------

enum { SLOTS_CAPACITY = 40 };

// The offset of a slot in an instance.
typedef Py_ssize_t Slot;

typedef struct {
    PyTypeObject *type;
    size_t slot_count;
    Slot slots[SLOTS_CAPACITY];
} Class;

// Declares, for example, `Proposal.class` and `Proposal.shard`.
#define S(slot) Slot slot;
#define X(name, is_created, slots) \
    extern struct name##Slots {    \
        Class class;               \
        slots                      \
    } name;
CLASSES(X)
#undef X
#undef S

#define X(name) PyObject *name;
extern struct Objects { OBJECTS(X) } shared;
extern struct Names { NAMES(X) } names;
#undef X

bool prepare_names(void);

// Stores the class or object of this name. Fails if a class has other slots than shared.h lists.
bool share(const char *name, PyObject *object);

// --- slots -----------------------------------------------------------------------------------

static inline PyObject **slot_address(PyObject *object, Slot slot) {
    return (PyObject **)(void *)((char *)object + slot);
}

// Whether an object is of this class or a subclass, with all slots set. Only after this or `is_a`
// may `get` and `set` be used.
static inline bool is_kind_of(PyObject *object, const Class *class) {
    if (!PyObject_TypeCheck(object, class->type)) return false;
    for (size_t i = 0; i < class->slot_count; i++) {
        if (*slot_address(object, class->slots[i]) == NULL) return false;
    }
    return true;
}

// The same without subclasses, which may override what a twin does.
static inline bool is_a(PyObject *object, const Class *class) {
    return Py_TYPE(object) == class->type && is_kind_of(object, class);
}

// Returns a borrowed reference, valid until Python code runs that could replace it.
static inline PyObject *get(PyObject *object, Slot slot) {
    PyObject *value = *slot_address(object, slot);
    ASSERT(value != NULL);
    return value;
}

static inline void set(PyObject *object, Slot slot, PyObject *value) {
    OWNED before = *slot_address(object, slot);
    *slot_address(object, slot) = Py_NewRef(value);
}

// Creates an instance without calling `__init__`. The values are in the order of shared.h.
#define NEW(name, ...) new_instance(&name.class, OBJECT_ARRAY(__VA_ARGS__))
PyObject *new_instance(const Class *class, PyObject *const *values, size_t count);

// Creates a named tuple of numbers and bytes without its constructor, which is written in Python.
#define NEW_TUPLE(type, ...) new_tuple(type, OBJECT_ARRAY(__VA_ARGS__))
PyObject *new_tuple(PyObject *type, PyObject *const *values, size_t count);

// Hides a new object that refers only to immutable values from the cycle collector. Passes on NULL.
static inline PyObject *acyclic(PyObject *object) {
    if (object != NULL) PyObject_GC_UnTrack(object);
    return object;
}

#define OBJECT_ARRAY(...) \
    (PyObject *const[]){__VA_ARGS__}, sizeof((PyObject *const[]){__VA_ARGS__}) / sizeof(PyObject *)

// --- values ----------------------------------------------------------------------------------

static inline PyObject *boolean(bool value) {
    return value ? Py_True : Py_False;
}

// Whether an object is an int from 0 to 2^63 - 1.
static inline bool as_number(PyObject *object, uint64_t *number) {
    if (!PyLong_CheckExact(object) && !PyLong_Check(object)) return false;
    int overflow;
    long long value = PyLong_AsLongLongAndOverflow(object, &overflow); // -1 on overflow
    *number = (uint64_t)value;
    return value >= 0;
}

// Whether an object is bytes. The span is valid for as long as the object lives.
bool as_span(PyObject *object, Span *span);

// Whether an object is a str that UTF-8 can encode. The span is valid for as long as it lives.
bool as_utf8(PyObject *object, Span *span);

bool is_empty_dict(PyObject *object);

// Whether an object is a tuple of this many items.
bool is_tuple_of(PyObject *object, Py_ssize_t size);

PyObject *new_number(uint64_t number);
PyObject *new_bytes(Span span);
PyObject *new_text(Span utf8);

// Creates bytes that the caller fills through `to`, and then passes to `written`.
PyObject *new_unwritten(size_t size, Writer *to);
PyObject *written(PyObject *bytes, Writer to);

// Reads a limit at each use, as the Python code does, because tests and the simulator change them.
bool read_limit(PyObject *name, uint64_t *limit);
// Like `read_limit`, for the dict of a capability's own module of limits.
bool read_limit_in(PyObject *limits, PyObject *name, uint64_t *limit);

bool add_to_attribute(PyObject *object, PyObject *name, int64_t change);
bool add_to_slot(PyObject *object, Slot slot, int64_t change);

// Raises TypeError for an object that a twin finds too late to decline, unless it is NULL because
// another exception is set. Returns false.
bool raise_unexpected(PyObject *object);

// --- calls -----------------------------------------------------------------------------------

// Methods are looked up at each call, so that the simulator's observers see the call.
#define CALL(object, ...) PyObject_CallMethodObjArgs(object, __VA_ARGS__, NULL)

// Calls a method and drops its result.
#define PERFORM(object, ...) drop_result(CALL(object, __VA_ARGS__))

static inline bool drop_result(PyObject *result) {
    Py_XDECREF(result);
    return result != NULL;
}
