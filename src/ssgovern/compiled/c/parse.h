// Recognizes usual frames, registrations, log records, spans and calls. Knows nothing of Python.
//
// A parser returns false for all that it is not sure of, valid or not, and Python decides. So it
// may reject too much, but must never accept what Python rejects or would read differently.
// Parsers allocate nothing: their results point into the input.
#pragma once

#include "bytes.h"

// Numbers from wire/frames.py and proto/, which are never reused.
enum { KIND_REQUEST = 1, KIND_RESPONSE = 2, KIND_PUSH = 4 };
enum { TYPE_HEARTBEAT = 2, TYPE_REGISTER = 10, TYPE_APPLIED = 43 };
enum { REQUEST_REGISTRATIONS = 1, REGISTRATION_SERVICE = 1, REGISTRATION_INSTANCE = 2 };
enum { RECORD_TIME_MS = 1, RECORD_REGISTERED = 2, RECORD_APPLY_VERSION = 7, RECORD_CAPABILITY = 8 };
enum { CAPABILITY_NAME = 1, CAPABILITY_BODY = 2 };
enum { REGISTERED_SERVICE = 1, REGISTERED_INSTANCE = 2, REGISTERED_SESSION_ID = 3 };
enum {
    INSTANCE_ID = 1,
    INSTANCE_HOST = 2,
    INSTANCE_PORT = 3,
    INSTANCE_WEIGHT = 4,
    INSTANCE_STATUS = 5,
    INSTANCE_ZONE = 6,
    INSTANCE_VERSION = 7,
    INSTANCE_METADATA = 8,
    INSTANCE_PERSISTENT = 9,
    INSTANCE_UNHEALTHY = 10,
    INSTANCE_OUT_OF_SERVICE = 11,
    INSTANCE_REVISION = 12,
    INSTANCE_REGISTERED_AT_MS = 13,
    INSTANCE_LEASE_MS = 14,
};

// Numbers from RFC 9113, gRPC and Nacos's schema.
enum { HTTP2_DATA = 0, HTTP2_HEADERS = 1, HTTP2_END_STREAM = 0x01, HTTP2_END_HEADERS = 0x04 };
enum { HTTP2_HEAD_BYTES = 9, HTTP2_FRAME_BYTES_MAX = 16384, GRPC_PREFIX_BYTES = 5 };
enum { ENVELOPE_METADATA = 2, ENVELOPE_BODY = 3, BODY_VALUE = 2 };
enum { METADATA_TYPE = 3, METADATA_HEADERS = 7, METADATA_CLIENT_IP = 8 };

enum {
    FRAME_LENGTH_BYTES = 4,
    FRAME_HEADER_BYTES = 12,
    PAIRS_CAPACITY = 64,
    DEFAULT_ID_CAPACITY = 320,
    REQUEST_ID_CAPACITY = 32,
};

typedef struct {
    uint64_t kind, type, request_id;
    Span body;
} Frame;

typedef struct {
    Span key, value;
} Pair;

typedef struct {
    Span id, host, zone, version;
    uint64_t port, lease_ms;
    double weight;
    bool in_traffic, persistent;
    // The encoded fields between the id and the metadata, and after the metadata.
    Span before_metadata, after_metadata;
    // In the order in which protobuf's deterministic encoder writes them.
    Pair pairs[PAIRS_CAPACITY];
    size_t pair_count;
    // Holds `id` if the client sent none.
    char default_id[DEFAULT_ID_CAPACITY];
} Instance;

// The limits of the same names in limits.py.
typedef struct {
    uint64_t id_chars_max, host_bytes_max, zone_bytes_max, version_bytes_max;
    uint64_t pairs_max, key_bytes_max, value_bytes_max, bytes_max;
    double weight_max;
} InstanceLimits;

typedef struct {
    Span service;
    Instance instance;
} Registration;

typedef struct {
    uint64_t time_ms, apply_version;
    Span service, encoded_instance, session_id;
    Instance instance;
} RegisteredRecord;

typedef struct {
    uint64_t trace_hi, trace_lo, id, parent, kind, start_ns, end_ns;
    Span name;
    bool has_failed;
} OtlpSpan;

typedef struct {
    uint64_t kind, flags, stream;
    Span payload;
} Http2Frame;

typedef struct {
    Span type, client_ip, body;
    Pair headers[PAIRS_CAPACITY];
    size_t header_count;
} NacosEnvelope;

// Consumes one whole frame without flags.
bool parse_frame(Span *from, uint64_t body_bytes_max, Frame *frame);

// Accepts a RegisterRequest with one valid instance and nothing else. The service is not checked.
bool parse_registration(Span body, const InstanceLimits *limits, Registration *registration);

// Accepts a Record of a registration without condition and checks. Logs are not validated.
bool parse_registered_record(Span body, RegisteredRecord *record);

// Accepts an OTLP Span with valid ids. Its name is not checked, and its nested messages not read.
bool parse_otlp_span(Span body, OtlpSpan *span);

// Consumes an accepted Span up to the next attribute that begins with a key. `whole` has its tag.
bool parse_next_attribute(Span *from, Span *whole, Span *key);

// Consumes one whole frame of any type.
bool parse_http2_frame(Span *from, Http2Frame *frame);

// Accepts a client's HEADERS frame that holds a whole block, and does not end its stream.
bool parse_header_block(const Http2Frame *frame, Span *block);

// Accepts a DATA frame that holds exactly one uncompressed message.
bool parse_grpc_message(const Http2Frame *frame, Span *message);

// Accepts a Payload whose metadata is ASCII. Its body is not read.
bool parse_envelope(Span message, NacosEnvelope *envelope);

// Accepts the health check of Nacos's clients for Java and Go. The id may be empty.
bool parse_health_check(Span message, Span *request_id);

// Encode an instance as `wire.codec.encode` does.
size_t instance_size(const Instance *instance);
void write_instance(Writer *to, const Instance *instance);
