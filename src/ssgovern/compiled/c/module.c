// The module `ssgovern.compiled._twins`: pairs each twin with its reference, and chooses between
// them at each call. See _twins.pyi for its functions.
//
// State is global, because a node has one interpreter and one event loop.
#include "twins.h"

#include "crc32.h"

typedef struct {
    const char *name;
    Py_ssize_t argument_count;
    const char *needs;
    PyObject *(*function)(PyObject *self, PyObject *const *arguments);
    PyMethodDef definition;
    PyObject *reference;
    unsigned long long handled, declined;
} Twin;

static bool is_enabled = true;

// --- calling ---------------------------------------------------------------------------------

static PyObject *call_reference(
    const Twin *twin, PyObject *self, PyObject *const *arguments, Py_ssize_t count,
    PyObject *keywords
) {
    Py_ssize_t first = self == NULL ? 0 : 1;
    OWNED positional = PyTuple_New(first + count);
    if (positional == NULL) return NULL;
    for (Py_ssize_t i = 0; i < first + count; i++) {
        PyObject *argument = i < first ? self : arguments[i - first];
        if (PyTuple_SetItem(positional, i, Py_NewRef(argument)) < 0) return NULL;
    }
    if (keywords == NULL) return PyObject_Call(twin->reference, positional, NULL);

    OWNED named = PyDict_New();
    if (named == NULL) return NULL;
    for (Py_ssize_t i = 0; i < PyTuple_Size(keywords); i++) {
        if (PyDict_SetItem(named, PyTuple_GetItem(keywords, i), arguments[count + i]) < 0) {
            return NULL;
        }
    }
    return PyObject_Call(twin->reference, positional, named);
}

static inline PyObject *
call(Twin *twin, PyObject *self, PyObject *const *arguments, Py_ssize_t count, PyObject *keywords) {
    if (is_enabled && keywords == NULL && count == twin->argument_count) {
        PyObject *result = twin->function(self, arguments);
        if (result != Py_NotImplemented) {
            twin->handled++;
            return result;
        }
        Py_DECREF(result);
        // A lookup that failed reads as "absent" in a twin, and must not be lost.
        if (PyErr_Occurred()) return NULL;
        twin->declined++;
    }
    return call_reference(twin, self, arguments, count, keywords);
}

#define X(function, name, argument_count, needs)                                         \
    static Twin function;                                                                \
    static PyObject *call_##function(                                                    \
        PyObject *self, PyObject *const *arguments, Py_ssize_t count, PyObject *keywords \
    ) {                                                                                  \
        return call(&function, self, arguments, count, keywords);                        \
    }                                                                                    \
    static Twin function = {                                                             \
        name, argument_count, needs, twin_##function,                                    \
        .definition = {                                                                  \
            #function, (PyCFunction)(void (*)(void))call_##function,                     \
            METH_FASTCALL | METH_KEYWORDS}};
TWINS(X)
#undef X

#define X(function, name, argument_count, needs) &function,
static Twin *const twins[] = {TWINS(X) NULL};
#undef X

// --- the module's functions ------------------------------------------------------------------

static bool share_needs(const Twin *twin, PyObject *offered) {
    OWNED text = PyUnicode_FromString(twin->needs);
    OWNED needs = text == NULL ? NULL : PyUnicode_Split(text, NULL, -1);
    if (needs == NULL) return false;
    for (Py_ssize_t i = 0; i < PyList_Size(needs); i++) {
        PyObject *need = PyList_GetItem(needs, i);
        OWNED object = PyObject_GetItem(offered, need);
        const char *name = object == NULL ? NULL : PyUnicode_AsUTF8AndSize(need, NULL);
        if (name == NULL || !share(name, object)) return false;
    }
    return true;
}

static PyObject *pair(PyObject *module, PyObject *arguments) {
    const char *name;
    PyObject *reference, *owner, *offered;
    if (!PyArg_ParseTuple(arguments, "sOOO", &name, &reference, &owner, &offered)) return NULL;
    for (Twin *const *each = twins; *each != NULL; each++) {
        Twin *twin = *each;
        if (strcmp(twin->name, name) != 0) continue;
        bool is_method = strchr(name, '.') != NULL;
        if (is_method ? !PyType_Check(owner) : owner != Py_None) break;
        if (!share_needs(twin, offered)) return NULL;
        OWNED before = twin->reference;
        twin->reference = Py_NewRef(reference);
        if (is_method) return PyDescr_NewMethod((PyTypeObject *)owner, &twin->definition);
        return PyCFunction_New(&twin->definition, NULL);
    }
    return PyErr_Format(PyExc_TypeError, "%s is not listed in compiled/c/twins.h", name);
}

static PyObject *enable(PyObject *module, PyObject *wanted) {
    bool before = is_enabled;
    is_enabled = wanted == Py_True;
    return Py_NewRef(boolean(before));
}

static PyObject *counts(PyObject *module, PyObject *unused) {
    OWNED by_name = PyDict_New();
    if (by_name == NULL) return NULL;
    for (Twin *const *each = twins; *each != NULL; each++) {
        OWNED both = Py_BuildValue("KK", (*each)->handled, (*each)->declined);
        if (both == NULL || PyDict_SetItemString(by_name, (*each)->name, both) < 0) return NULL;
    }
    return Py_NewRef(by_name);
}

static PyMethodDef functions[] = {
    {"pair", pair, METH_VARARGS, NULL},
    {"enable", enable, METH_O, NULL},
    {"counts", counts, METH_NOARGS, NULL},
    {0},
};

static PyModuleDef definition = {
    PyModuleDef_HEAD_INIT,
    .m_name = "ssgovern.compiled._twins",
    .m_size = -1,
    .m_methods = functions,
};

PyMODINIT_FUNC PyInit__twins(void) {
    crc32_prepare();
    OWNED module = prepare_names() ? PyModule_Create(&definition) : NULL;
    if (module == NULL) return NULL;
    if (PyModule_AddStringConstant(module, "SOURCE_DIGEST", SOURCE_DIGEST) < 0) return NULL;
    return Py_NewRef(module);
}
