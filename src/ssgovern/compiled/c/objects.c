#include "objects.h"

#include <structmember.h>

#define X(name, is_created, slots) struct name##Slots name;
CLASSES(X)
#undef X

struct Objects shared;
struct Names names;

bool prepare_names(void) {
#define X(name) \
    if ((names.name = PyUnicode_InternFromString(#name)) == NULL) return false;
    NAMES(X)
#undef X
    return true;
}

// --- sharing ---------------------------------------------------------------------------------

// Looks for a slot in a class and its bases.
static bool add_slot(Class *class, PyTypeObject *type, const char *name, Slot *slot) {
    for (PyTypeObject *base = type; base != NULL; base = PyType_GetSlot(base, Py_tp_base)) {
        const PyMemberDef *member = PyType_GetSlot(base, Py_tp_members);
        for (; member != NULL && member->name != NULL; member++) {
            if (member->type != T_OBJECT_EX || strcmp(member->name, name) != 0) continue;
            ASSERT(class->slot_count < SLOTS_CAPACITY);
            *slot = class->slots[class->slot_count++] = member->offset;
            return true;
        }
    }
    PyErr_Format(PyExc_TypeError, "%R has no slot %s: update compiled/c/shared.h", type, name);
    return false;
}

// An instance that C creates would lack any slot that C does not know.
static bool check_all_slots_known(const Class *class, PyObject *type) {
    OWNED size = PyObject_GetAttrString(type, "__basicsize__");
    if (size == NULL) return false;
    if (PyLong_AsSize_t(size) == sizeof(PyObject) + class->slot_count * sizeof(PyObject *)) {
        return true;
    }
    PyErr_Format(PyExc_TypeError, "%R has a new slot: update compiled/c/shared.h", type);
    return false;
}

bool share(const char *wanted, PyObject *object) {
#define S(slot) &&add_slot(&found.class, (PyTypeObject *)object, #slot, &found.slot)
#define X(name, is_created, slots)                                                    \
    if (strcmp(wanted, #name) == 0 && PyType_Check(object)) {                         \
        struct name##Slots found = {0};                                               \
        if (!(true slots)) return false;                                              \
        if (is_created && !check_all_slots_known(&found.class, object)) return false; \
        found.class.type = (PyTypeObject *)Py_NewRef(object);                         \
        name = found;                                                                 \
        return true;                                                                  \
    }
    CLASSES(X)
#undef X
#undef S

#define X(name)                          \
    if (strcmp(wanted, #name) == 0) {    \
        shared.name = Py_NewRef(object); \
        return true;                     \
    }
    OBJECTS(X)
#undef X
    PyErr_Format(PyExc_TypeError, "%s is not listed in compiled/c/shared.h", wanted);
    return false;
}

// --- instances -------------------------------------------------------------------------------

PyObject *new_instance(const Class *class, PyObject *const *values, size_t count) {
    ASSERT(count == class->slot_count);
    PyObject *instance = PyType_GenericAlloc(class->type, 0);
    if (instance == NULL) return NULL;
    for (size_t i = 0; i < count; i++)
        set(instance, class->slots[i], values[i]);
    return instance;
}

PyObject *new_tuple(PyObject *type, PyObject *const *values, size_t count) {
    // A tuple caches its hash, which only `tuple.__new__` can initialize.
    bool is_direct = Py_Version < 0x030E0000;
    OWNED items = is_direct ? PyType_GenericAlloc((PyTypeObject *)type, (Py_ssize_t)count)
                            : PyTuple_New((Py_ssize_t)count);
    if (items == NULL) return NULL;
    for (size_t i = 0; i < count; i++) {
        if (PyTuple_SetItem(items, (Py_ssize_t)i, Py_NewRef(values[i])) < 0) return NULL;
    }
    if (is_direct) return acyclic(Py_NewRef(items));
    OWNED arguments = PyTuple_Pack(1, items);
    if (arguments == NULL) return NULL;
    newfunc tuple_new = (newfunc)PyType_GetSlot(&PyTuple_Type, Py_tp_new);
    return acyclic(tuple_new((PyTypeObject *)type, arguments, NULL));
}

// --- values ----------------------------------------------------------------------------------

bool as_span(PyObject *object, Span *span) {
    char *at;
    Py_ssize_t size;
    if (!PyBytes_CheckExact(object) || PyBytes_AsStringAndSize(object, &at, &size) < 0) {
        return false;
    }
    *span = (Span){(const uint8_t *)at, (size_t)size};
    return true;
}

bool as_utf8(PyObject *object, Span *span) {
    if (!PyUnicode_CheckExact(object)) return false;
    Py_ssize_t size;
    const char *at = PyUnicode_AsUTF8AndSize(object, &size);
    if (at == NULL) {
        PyErr_Clear(); // the reference raises it again
        return false;
    }
    *span = (Span){(const uint8_t *)at, (size_t)size};
    return true;
}

bool is_empty_dict(PyObject *object) {
    return PyDict_CheckExact(object) && PyDict_Size(object) == 0;
}

bool is_tuple_of(PyObject *object, Py_ssize_t size) {
    return PyTuple_Check(object) && PyTuple_Size(object) == size;
}

PyObject *new_number(uint64_t number) {
    return PyLong_FromUnsignedLongLong(number);
}

PyObject *new_bytes(Span span) {
    return PyBytes_FromStringAndSize((const char *)span.at, (Py_ssize_t)span.size);
}

PyObject *new_text(Span utf8) {
    return PyUnicode_FromStringAndSize((const char *)utf8.at, (Py_ssize_t)utf8.size);
}

PyObject *new_unwritten(size_t size, Writer *to) {
    if (size > PY_SSIZE_T_MAX) return PyErr_NoMemory();
    PyObject *bytes = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)size);
    if (bytes != NULL) *to = (Writer){(uint8_t *)PyBytes_AsString(bytes), size};
    return bytes;
}

PyObject *written(PyObject *bytes, Writer to) {
    ASSERT(to.room == 0); // unwritten bytes would leak the heap
    return bytes;
}

bool read_limit(PyObject *name, uint64_t *limit) {
    return read_limit_in(shared.limits, name, limit);
}

bool read_limit_in(PyObject *limits, PyObject *name, uint64_t *limit) {
    PyObject *value = PyDict_GetItemWithError(limits, name);
    if (value != NULL && as_number(value, limit)) return true;
    if (!PyErr_Occurred()) PyErr_Format(PyExc_TypeError, "limits.%U is not a count", name);
    return false;
}

static PyObject *new_sum(PyObject *number, int64_t change) {
    long long value = PyLong_AsLongLong(number);
    if (value == -1 && PyErr_Occurred()) return NULL;
    long long sum;
    bool overflows = __builtin_add_overflow(value, change, &sum);
    ASSERT(!overflows);
    return PyLong_FromLongLong(sum);
}

bool add_to_attribute(PyObject *object, PyObject *name, int64_t change) {
    OWNED before = PyObject_GetAttr(object, name);
    OWNED after = before == NULL ? NULL : new_sum(before, change);
    return after != NULL && PyObject_SetAttr(object, name, after) == 0;
}

bool add_to_slot(PyObject *object, Slot slot, int64_t change) {
    OWNED after = new_sum(get(object, slot), change);
    if (after != NULL) set(object, slot, after);
    return after != NULL;
}

bool raise_unexpected(PyObject *object) {
    if (!PyErr_Occurred()) PyErr_Format(PyExc_TypeError, "a twin did not expect %R", object);
    return false;
}
