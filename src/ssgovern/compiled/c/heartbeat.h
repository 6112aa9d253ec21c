// The usual heartbeat, for the twins that receive one from a transport or from a parked socket.
#pragma once

#include "objects.h"
#include "parse.h"

// Whether a read is one heartbeat of a live session, which keeps that session's interval.
// Returns -1 with an exception set if the transport raises.
int find_usual_heartbeat(PyObject *connection, Span received, Frame *frame);

// Records a heartbeat in the connection's session, and counts it.
bool renew_session(PyObject *connection);

// Sends the response to a heartbeat, unless the heartbeat is one-way.
bool answer_heartbeat(PyObject *connection, const Frame *frame);
