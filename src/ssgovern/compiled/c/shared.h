// Lists all that the C code knows of the Python code: classes with their slots, other objects, and
// attribute names. Python hands in the classes and objects with each `@twin`.
#pragma once

// Classes whose slots are read or written directly, by offset.
// X(class, whether C creates instances and so must know every slot, its slots)
#define CLASSES(X) \
    X(Admission, true, \
      S(_guard) S(_surroundings) S(_facts) S(_started_s) S(_is_ended) S(has_other_span) S(_taken) \
      S(ticket) S(refusal) S(context) S(_deadline_s) S(_limits) S(_admitted_s) S(_awaited)) \
    X(BreakerGroup, false, S(circuits) S(next_probe_s)) \
    X(Bulkhead, false, S(_places) S(_rule)) \
    X(BulkheadPlaces, false, S(in_use) S(limit) S(peak) S(queue)) \
    X(CallContext, true, \
      S(identity) S(_carried) S(_seed) S(_span) S(is_sampled) S(lane) S(baggage) S(attempt) \
      S(calls) S(deadline)) \
    X(CallCounts, false, S(_series) S(_slow_s) S(span_sink)) \
    X(CallPlan, false, S(attempt_timeout_s) S(matches) S(timeout_s)) \
    X(CallTarget, false, \
      S(breaker_levels) S(calls) S(default_call) S(default_ejection) S(ejections) S(entrances) \
      S(limits) S(name) S(retries) S(routes) S(selections) S(sent_labels) S(surroundings) \
      S(switches)) \
    X(CallerIdentity, false, S(header) S(labels) S(name)) \
    X(Circuit, false, S(_in_a_row) S(permit) S(window)) \
    X(FrameReader, false, S(_buffer) S(_offset) S(body_bytes_max)) \
    X(GovernedCall, true, \
      S(_admitted_s) S(_awaited) S(_deadline_s) S(_facts) S(_limits) S(_surroundings) S(_taken) \
      S(refusal) S(ticket) S(_attempt_s) S(_circuit) S(_context) S(_destination) S(_ejection) \
      S(_error) S(_has_rare_headers) S(_idempotent) S(_identity) S(_is_ended) S(_is_loading) \
      S(_parent) S(_permit) S(_permits) S(_plan) S(_replayable) S(_route) S(_routes) S(_stalled) \
      S(_started_s) S(_status) S(_target) S(_traceparent) S(_tried) S(_version) S(mirror) \
      S(timeout_s) S(upstream)) \
    X(InstanceToRegister, true, \
      S(key) S(instance_id) S(instance) S(session_id) S(time_ms) S(persistent) S(in_traffic) \
      S(lease_ms) S(condition) S(rules) S(has_checks)) \
    X(Item, false, S(documents) S(history) S(stored) S(last) S(checksum) S(is_secret)) \
    X(LimitPlan, false, S(bulkhead) S(key_of) S(limiter) S(matches)) \
    X(LogDriver, false, \
      S(_closing) S(_epoch_starts) S(_epochs_refused) S(_primaries) S(_queue) S(_uncommitted) \
      S(_uncommitted_bytes)) \
    X(NativeConnection, false, \
      S(_output) S(_output_bytes) S(_reader) S(_write_paused) S(behind) S(descriptor) S(host) \
      S(in_flight) S(session) S(transport)) \
    X(Outcome, true, S(error) S(removed) S(owners) S(encoded) S(before) S(instance_revision)) \
    X(PartRecord, false, S(capability) S(body) S(time_ms) S(rules)) \
    X(Passage, false, S(_admitted_s) S(_facts) S(_limits) S(_surroundings) S(_taken)) \
    X(Proposal, true, S(shard) S(epoch) S(revision) S(body) S(record) S(waiter)) \
    X(RateLimiter, false, S(_full_at) S(_interval_s) S(_last_s) S(_room_s)) \
    X(RecentEvents, false, S(_events) S(_bytes) S(_entries_max) S(_bytes_max) S(last)) \
    X(ReplicatedPrimary, false, \
      S(shard) S(epoch) S(tail) S(deposed) S(_waiting) S(_log) S(_settings)) \
    X(RoutePlan, false, S(matches) S(plain)) \
    X(Selection, false, S(fresh_until_s) S(pool)) \
    X(ServerSession, false, S(connection) S(last_heard_ms) S(quiet_ms)) \
    X(Service, false, S(key) S(instances) S(available) S(size_bytes) S(decisions)) \
    X(ServiceGuard, false, \
      S(entrances) S(identity) S(limits) S(name) S(surroundings) S(version) S(watches_lag)) \
    X(ShardLog, false, S(_entries)) \
    X(ShardState, false, \
      S(position) S(services) S(owned) S(instances) S(events) S(parts) S(_rules)) \
    X(SingleRegisterReply, true, S(_connection) S(_request_id) S(_tell_before)) \
    X(SlidingCount, false, S(calls) S(slice_ends_s)) \
    X(StoredInstance, true, \
      S(key) S(id) S(encoded) S(session_id) S(persistent) S(available) S(lease_ms)) \
    X(Surroundings, false, S(clock) S(counts) S(identity) S(lock) S(rng)) \
    X(Topic, false, S(key) S(documents) S(revision) S(history)) \
    X(TopicChange, true, \
      S(topic) S(since) S(revision) S(upserted) S(removed) S(whole) S(offered_s)) \
    X(Topics, false, S(topics) S(history_floor) S(_history) S(_changed)) \
    X(Upstream, false, S(id) S(in_flight) S(instance)) \
    X(ZonedPool, false, S(pick))

// Constants, classes without slots, and functions. `limits` is the dict of that module.
#define OBJECTS(X) \
    X(ANYWHERE) X(NO_LABELS) X(NO_PERMIT) X(NO_TEXT) X(OPENTELEMETRY) X(SHORTEST_S) \
    X(SLOW_DEFAULT_S) X(always) X(current_context) X(known_template) X(read_caller) \
    X(template_of) X(timeout_header) \
    X(INCOMING_KEYS) X(OUTGOING_KEYS) \
    X(DONE) X(ENTRY) X(NO_WAITER) X(PRESENT) X(REGISTERED) X(limits) \
    X(LogEntry) X(LogPosition) X(PushedVersion) X(SsGovernError) \
    X(decode_record) X(encode_record) X(key_of) X(place_of) X(run_limits) X(service_field) \
    X(sha256) X(topics_named)

// Names of limits, and of attributes and methods that are looked up at each use.
#define NAMES(X) \
    X(_hold_up) X(acquire) X(caller) X(caller_labels) X(getrandbits) X(lane) X(random) X(release) \
    X(_maybe_send_span) X(_proceed) X(_rare_headers) X(_start_attempt) X(_start_trace) \
    X(adaptive) X(add) X(advance) X(header) X(method) X(path) X(record_success) X(rpc) \
    X(sample_share) X(take) X(to_bytes) X(traceparent) X(version) \
    X(CONFIG_PUSH_BYTES_MAX) X(FRAME_CHUNK_BYTES) X(HISTORY_CHANGES_PER_SHARD) X(HOST_BYTES_MAX) \
    X(INSTANCES_PER_SERVICE_MAX) X(INSTANCES_PER_SESSION_MAX) X(INSTANCE_BYTES_MAX) \
    X(INSTANCE_ID_CHARS_MAX) X(IN_FLIGHT_PER_CONNECTION_MAX) X(METADATA_KEY_BYTES_MAX) \
    X(METADATA_PAIRS_MAX) X(METADATA_VALUE_BYTES_MAX) X(OUTBOUND_SOFT_BYTES) X(SERVICE_BYTES_MAX) \
    X(TELEMETRY_NAME_CHARS_MAX) X(UNCOMMITTED_BYTES_MAX) X(UNCOMMITTED_ENTRIES_MAX) \
    X(VERSION_BYTES_MAX) X(WAL_RECORD_BYTES_MAX) X(WEIGHT_MAX) X(ZONE_BYTES_MAX) \
    X(_admit_to_streak) X(_begin_streak) X(_parked) X(_unsent_frames) X(_wake) X(abort) \
    X(append) X(apply) X(check_room) X(compact) X(deliver) X(digest) X(forget_superseded) \
    X(get_write_buffer_size) X(handle) X(heartbeat_body) \
    X(heartbeats) X(in_flight) X(is_closing) X(is_needed) \
    X(now_ms) X(on_frame) X(on_outcome) X(pop) X(popleft) X(propose) X(pushes) \
    X(quiet_heartbeat_body) X(quiet_ms) \
    X(registrations) X(registry) X(reply) X(retains) X(sessions) X(touch) X(unpark) X(write)
