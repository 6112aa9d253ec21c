// Lists the twins. A twin stands in for the Python function of the same name, its reference.
//
// A twin receives the reference's positional arguments, after `self` (NULL for a function). It
// either has exactly the reference's effect, or returns DECLINED before it has changed anything,
// and then the reference runs. A twin raises no error of its own for a request.
#pragma once

#include "objects.h"

#define DECLINED Py_NewRef(Py_NotImplemented)
#define NONE Py_NewRef(Py_None)

// The items of a LogEntry.
enum { ENTRY_SHARD, ENTRY_EPOCH, ENTRY_REVISION, ENTRY_BODY, ENTRY_KIND, ENTRY_ITEMS };

// X(C function, the reference's qualified name, its arguments, what Python must hand in)
#define TWINS(X) \
    X(handle_frames, "NativeConnection._handle_frames", 0, \
      "FrameReader InstanceToRegister NativeConnection Service SingleRegisterReply " \
      "ShardState SsGovernError limits place_of") \
    X(check_capacity, "LogDriver.check_capacity", 2, "LogDriver limits") \
    X(propose, "LogDriver.propose", 3, \
      "LogDriver Proposal ReplicatedPrimary ShardLog encode_record") \
    X(body_bytes, "_body_bytes", 1, "Proposal") \
    X(tails, "_tails", 1, "Proposal") \
    X(note_ends, "_note_ends", 2, "ENTRY") \
    X(log_entries, "_log_entries", 1, "ENTRY LogEntry Proposal") \
    X(encode_records, "encode_records", 4, "limits") \
    X(encode_record, "encode_record", 1, "InstanceToRegister PartRecord service_field") \
    X(decode_record, "decode_record", 1, "InstanceToRegister key_of") \
    X(apply_and_answer, "_apply_and_answer", 2, "NO_WAITER Proposal") \
    X(apply, "ShardState.apply", 3, \
      "DONE InstanceToRegister LogPosition REGISTERED RecentEvents Service StoredInstance " \
      "PartRecord ShardState Topic TopicChange Topics limits") \
    X(answer_registration, "SingleRegisterReply.on_outcome", 2, \
      "DONE InstanceToRegister Proposal SingleRegisterReply") \
    X(reply, "NativeConnection.reply", 3, "NativeConnection limits") \
    X(receive_heartbeat, "NativeConnection.handle", 1, \
      "FrameReader NativeConnection ServerSession") \
    X(read_parked, "Parking._read", 1, "") \
    X(deliver_all, "PushService.deliver_all", 3, "") \
    X(encode_run, "encode_run", 1, "Proposal") \
    X(decode_runs, "decode_runs", 1, "ENTRY LogEntry run_limits") \
    X(apply_entries, "_apply_entries", 2, "LogEntry decode_record") \
    X(receive_http2, "Http2Server.receive", 1, \
      "CONTENT_TYPE GrpcCall HeaderDecoder Http2Server PATH USER_AGENT limits") \
    X(send_grpc, "Http2Server.send", 2, "GrpcCall Http2Server RESPONSE_HEADERS") \
    X(end_grpc, "Http2Server.end", 2, "GrpcCall Http2Server TRAILERS") \
    X(open_envelope, "open_envelope", 1, "") \
    X(write_payload, "write_payload", 2, "") \
    X(answer_health_check, "GrpcRequests.begin", 3, "SUCCESS") \
    X(group_spans, "group_spans", 5, "INCOMING_KEYS OUTGOING_KEYS telemetry_limits")

#define X(function, name, argument_count, needs) \
    PyObject *twin_##function(PyObject *self, PyObject *const *arguments);
TWINS(X)
#undef X
