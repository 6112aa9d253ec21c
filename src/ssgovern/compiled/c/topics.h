// Records the changes of topics, for every capability: `Topics.note` in registry/topics.py.
#pragma once

#include "objects.h"

// The items of a LogPosition.
enum { POSITION_EPOCH, POSITION_REVISION, POSITION_ITEMS };

// The items of an item of `Topic.history`.
enum { HISTORY_REVISION, HISTORY_ID, HISTORY_ENCODED, HISTORY_ITEMS };

// Call before adding the document to the topic.
bool note_document(
    PyObject *topics, PyObject *topic, PyObject *revision, PyObject *id, PyObject *encoded
);
