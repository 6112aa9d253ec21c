// Lists all that the C code knows of the Python code: classes with their slots, other objects, and
// attribute names. Python hands in the classes and objects with each `@twin`.
#pragma once

// Classes whose slots are read or written directly, by offset.
// X(class, whether C creates instances and so must know every slot, its slots)
#define CLASSES(X) \
    X(FrameReader, false, S(_buffer) S(_offset) S(body_bytes_max)) \
    X(GrpcCall, true, \
      S(id) S(path) S(credit) S(input) S(unreturned) S(output) S(status) S(has_input) \
      S(has_headers) S(is_reset) S(is_compressed) S(reason)) \
    X(HeaderDecoder, false, S(_last)) \
    X(Http2Server, false, \
      S(_block) S(_blocked) S(_calls) S(_decoder) S(_initial_window) S(_input) S(_is_leaving) \
      S(_last_id) S(_message_bytes_max) S(_on_call) S(_output) S(_refusal) S(_unreturned) \
      S(_window) S(has_preface) S(user_agent)) \
    X(InstanceToRegister, true, \
      S(key) S(instance_id) S(instance) S(session_id) S(time_ms) S(persistent) S(in_traffic) \
      S(lease_ms) S(condition) S(apply_version) S(has_checks)) \
    X(LogDriver, false, \
      S(_closing) S(_epoch_starts) S(_epochs_refused) S(_primaries) S(_queue) S(_uncommitted) \
      S(_uncommitted_bytes)) \
    X(NativeConnection, false, \
      S(_output) S(_output_bytes) S(_reader) S(_write_paused) S(behind) S(descriptor) S(host) \
      S(in_flight) S(session) S(transport)) \
    X(Outcome, true, S(error) S(removed) S(owners) S(encoded) S(before) S(instance_revision)) \
    X(PartRecord, false, S(capability) S(body) S(time_ms) S(apply_version)) \
    X(Proposal, true, S(shard) S(epoch) S(revision) S(body) S(record) S(waiter)) \
    X(RecentEvents, false, S(_events) S(_bytes) S(_entries_max) S(_bytes_max) S(last)) \
    X(ReplicatedPrimary, false, \
      S(shard) S(epoch) S(tail) S(deposed) S(_waiting) S(_log) S(_settings)) \
    X(ServerSession, false, S(connection) S(last_heard_ms) S(quiet_ms)) \
    X(Service, false, S(key) S(instances) S(available) S(size_bytes) S(decisions)) \
    X(ShardLog, false, S(_entries)) \
    X(ShardState, false, \
      S(position) S(services) S(owned) S(instances) S(events) S(parts) S(_apply_version)) \
    X(SingleRegisterReply, true, S(_connection) S(_request_id) S(_return_previous)) \
    X(StoredInstance, true, \
      S(key) S(id) S(encoded) S(session_id) S(persistent) S(available) S(lease_ms)) \
    X(Topic, false, S(key) S(documents) S(revision) S(history)) \
    X(TopicChange, true, \
      S(topic) S(since) S(revision) S(upserted) S(removed) S(whole) S(offered_s)) \
    X(Topics, false, S(topics) S(history_floor) S(_history) S(_changed))

// Constants, classes without slots, and functions. `limits` is the dict of that module.
#define OBJECTS(X) \
    X(INCOMING_KEYS) X(OUTGOING_KEYS) X(telemetry_limits) \
    X(CONTENT_TYPE) X(PATH) X(RESPONSE_HEADERS) X(SUCCESS) X(TRAILERS) X(USER_AGENT) \
    X(DONE) X(ENTRY) X(NO_WAITER) X(REGISTERED) X(limits) \
    X(LogEntry) X(LogPosition) X(SsGovernError) \
    X(decode_record) X(encode_record) X(key_of) X(place_of) X(run_limits) X(service_field)

// Names of limits, and of attributes and methods that are looked up at each use.
#define NAMES(X) \
    X(FRAME_CHUNK_BYTES) X(HISTORY_CHANGES_PER_SHARD) X(HOST_BYTES_MAX) \
    X(INSTANCES_PER_SERVICE_MAX) X(INSTANCES_PER_SESSION_MAX) X(INSTANCE_BYTES_MAX) \
    X(INSTANCE_BYTES_SMALL) \
    X(INSTANCE_ID_CHARS_MAX) X(IN_FLIGHT_PER_CONNECTION_MAX) X(METADATA_KEY_BYTES_MAX) \
    X(METADATA_PAIRS_MAX) X(METADATA_VALUE_BYTES_MAX) X(OUTBOUND_SOFT_BYTES) X(SERVICE_BYTES_MAX) \
    X(TELEMETRY_NAME_CHARS_MAX) X(UNCOMMITTED_BYTES_MAX) X(UNCOMMITTED_ENTRIES_MAX) \
    X(VERSION_BYTES_MAX) X(WAL_RECORD_BYTES_MAX) X(WEIGHT_MAX) X(ZONE_BYTES_MAX) \
    X(GRPC_CALLS_MAX) X(GRPC_HEADER_BYTES_MAX) \
    X(_context) X(_drain_blocked) X(_on_frame) X(count) X(lower) \
    X(_admit_to_batch) X(_begin_batch) X(_parked) X(_unsent_frames) X(_wake) X(abort) \
    X(append) X(apply) X(check_capacity) X(deliver) \
    X(get_write_buffer_size) X(handle) X(heartbeat_body) \
    X(heartbeats) X(in_flight) X(is_closing) X(is_needed) \
    X(now_ms) X(on_frame) X(on_outcome) X(pop) X(popleft) X(propose) X(pushes) \
    X(quiet_heartbeat_body) X(quiet_ms) \
    X(registrations) X(registry) X(reply) X(retains) X(sessions) X(touch) X(unpark) X(write)
