// Records the changes of topics, for every capability: `Topics.note` in registry/topics.py.
#pragma once

#include "objects.h"

// The items of a LogPosition.
enum { POSITION_EPOCH, POSITION_REVISION, POSITION_ITEMS };

// Call before adding the document to the topic.
bool note_document(
    PyObject *topics, PyObject *topic, PyObject *revision, PyObject *id, PyObject *encoded
);
