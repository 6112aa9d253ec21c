#include "parse.h"

#include <inttypes.h>

enum { PAIR_KEY = 1, PAIR_VALUE = 2 };
enum { STATUS_UP = 0, STATUS_DOWN = 3, PORT_MAX = 65535 };

bool parse_frame(Span *from, uint64_t body_bytes_max, Frame *frame) {
    const uint64_t counted_header_bytes = FRAME_HEADER_BYTES - FRAME_LENGTH_BYTES;
    uint64_t length, flags;
    return read_big_endian(from, FRAME_LENGTH_BYTES, &length) && length >= counted_header_bytes &&
           length - counted_header_bytes <= body_bytes_max &&
           read_big_endian(from, 1, &frame->kind) && frame->kind >= KIND_REQUEST &&
           frame->kind <= KIND_PUSH && read_big_endian(from, 1, &flags) && flags == 0 &&
           read_big_endian(from, 2, &frame->type) && read_big_endian(from, 4, &frame->request_id) &&
           read_span(from, length - counted_header_bytes, &frame->body);
}

// --- characters ------------------------------------------------------------------------------

static inline bool is_ascii(uint8_t c) {
    return c < 128;
}

static inline bool is_printable(uint8_t c) {
    return c >= ' ' && c <= '~';
}

// `_USUAL` in model/instance.py.
static inline bool is_usual(uint8_t c) {
    return is_printable(c) && c != ' ' && c != '*' && c != '?' && c != '@';
}

static inline bool is_alphanumeric(uint8_t c) {
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9');
}

static inline bool is_of_host(uint8_t c) {
    return is_alphanumeric(c) || c == '.' || c == '_' || c == '-';
}

static inline bool is_text(Span text, bool (*is_allowed)(uint8_t), uint64_t size_max) {
    if (text.size > size_max) return false;
    for (size_t i = 0; i < text.size; i++) {
        if (!is_allowed(text.at[i])) return false;
    }
    return true;
}

// `_PLAIN` in model/hosts.py, which rules out 0.0.0.0, URLs and ports.
static bool is_plain_host(Span host, uint64_t size_max) {
    return host.size > 0 && is_alphanumeric(host.at[0]) && host.at[0] != '0' &&
           is_text(host, is_of_host, size_max);
}

// --- instances -------------------------------------------------------------------------------

// Orders keys as protobuf's encoder (upb) does: bytewise, but a key after its own extensions.
static int compare_keys(Span a, Span b) {
    int order = memcmp(a.at, b.at, a.size < b.size ? a.size : b.size);
    return order != 0 ? order : (a.size < b.size) - (a.size > b.size);
}

// Rejects a repeated key, of which protobuf would keep the last.
static bool insert_pair(Instance *instance, Pair pair) {
    if (instance->pair_count == PAIRS_CAPACITY) return false;
    size_t place = instance->pair_count++;
    for (; place > 0; place--) {
        int order = compare_keys(instance->pairs[place - 1].key, pair.key);
        if (order == 0) return false;
        if (order < 0) break;
        instance->pairs[place] = instance->pairs[place - 1];
    }
    instance->pairs[place] = pair;
    return true;
}

static bool read_metadata(Span *from, Instance *instance) {
    instance->pair_count = 0;
    while (read_tag(from, TAG_BYTES(INSTANCE_METADATA))) {
        Span fields;
        Pair pair;
        bool is_pair = read_sized(from, &fields) &&
                       read_bytes_field(&fields, PAIR_KEY, &pair.key) &&
                       read_bytes_field(&fields, PAIR_VALUE, &pair.value) && fields.size == 0;
        if (!is_pair || !insert_pair(instance, pair)) return false;
    }
    return true;
}

static bool read_weight(Span *from, double *weight) {
    *weight = 0.0;
    if (!read_tag(from, TAG_FIXED64(INSTANCE_WEIGHT))) return true;
    uint64_t bits;
    if (!read_little_endian(from, sizeof bits, &bits)) return false;
    _Static_assert(sizeof bits == sizeof *weight, "a double has 64 bits");
    memcpy(weight, &bits, sizeof bits);
    return *weight > 0.0; // false for NaN too
}

// Accepts known fields in ascending order, each encoded as protobuf would encode it.
static bool parse_instance(Span from, Instance *instance) {
    uint64_t status, persistent;
    if (!read_optional_bytes(&from, INSTANCE_ID, &instance->id)) return false;

    Span start = from;
    bool has_scalars = read_optional_bytes(&from, INSTANCE_HOST, &instance->host) &&
                       read_optional_number(&from, INSTANCE_PORT, PORT_MAX, &instance->port) &&
                       read_weight(&from, &instance->weight) &&
                       read_optional_number(&from, INSTANCE_STATUS, STATUS_DOWN, &status) &&
                       read_optional_bytes(&from, INSTANCE_ZONE, &instance->zone) &&
                       read_optional_bytes(&from, INSTANCE_VERSION, &instance->version);
    if (!has_scalars) return false;
    instance->before_metadata = span_between(start, from);
    instance->in_traffic = status == STATUS_UP && instance->weight > 0.0;

    if (!read_metadata(&from, instance)) return false;

    instance->after_metadata = from;
    if (!read_optional_number(&from, INSTANCE_PERSISTENT, 1, &persistent)) return false;
    instance->persistent = persistent == 1;
    return read_optional_number(&from, INSTANCE_LEASE_MS, UINT32_MAX, &instance->lease_ms) &&
           from.size == 0;
}

static size_t pair_size(Pair pair) {
    return bytes_field_size(PAIR_KEY, pair.key.size) +
           bytes_field_size(PAIR_VALUE, pair.value.size);
}

size_t instance_size(const Instance *instance) {
    size_t size = optional_bytes_size(INSTANCE_ID, instance->id.size);
    for (size_t i = 0; i < instance->pair_count; i++) {
        size += bytes_field_size(INSTANCE_METADATA, pair_size(instance->pairs[i]));
    }
    return size + instance->before_metadata.size + instance->after_metadata.size;
}

void write_instance(Writer *to, const Instance *instance) {
    write_optional_bytes(to, INSTANCE_ID, instance->id);
    write_span(to, instance->before_metadata);
    for (size_t i = 0; i < instance->pair_count; i++) {
        write_field_head(to, INSTANCE_METADATA, pair_size(instance->pairs[i]));
        write_bytes_field(to, PAIR_KEY, instance->pairs[i].key);
        write_bytes_field(to, PAIR_VALUE, instance->pairs[i].value);
    }
    write_span(to, instance->after_metadata);
}

// --- registrations ---------------------------------------------------------------------------

// `instance_id` in model/instance.py, for a plain host.
static bool set_default_id(Instance *instance) {
    if (instance->host.size >= DEFAULT_ID_CAPACITY) return false;
    int size = snprintf(
        instance->default_id, DEFAULT_ID_CAPACITY, "%.*s:%" PRIu64, (int)instance->host.size,
        (const char *)instance->host.at, instance->port
    );
    if (size < 0 || size >= DEFAULT_ID_CAPACITY) return false;
    instance->id = (Span){(const uint8_t *)instance->default_id, (size_t)size};
    return true;
}

static bool has_valid_metadata(const Instance *instance, const InstanceLimits *limits) {
    if (instance->pair_count > limits->pairs_max) return false;
    for (size_t i = 0; i < instance->pair_count; i++) {
        Pair pair = instance->pairs[i];
        if (pair.key.size == 0) return false;
        if (!is_text(pair.key, is_printable, limits->key_bytes_max)) return false;
        if (!is_text(pair.value, is_ascii, limits->value_bytes_max)) return false;
    }
    return true;
}

bool parse_registration(Span body, const InstanceLimits *limits, Registration *registration) {
    Instance *instance = &registration->instance;
    Span fields, encoded;
    bool is_single = read_bytes_field(&body, REQUEST_REGISTRATIONS, &fields) && body.size == 0 &&
                     read_bytes_field(&fields, REGISTRATION_SERVICE, &registration->service) &&
                     read_bytes_field(&fields, REGISTRATION_INSTANCE, &encoded) && fields.size == 0;
    if (!is_single || encoded.size > limits->bytes_max) return false;
    if (!parse_instance(encoded, instance)) return false;

    if (!is_plain_host(instance->host, limits->host_bytes_max)) return false;
    if (instance->id.size == 0 && !set_default_id(instance)) return false;
    return instance->port > 0 && instance->weight <= limits->weight_max &&
           instance->lease_ms == 0 && is_text(instance->id, is_usual, limits->id_chars_max) &&
           is_text(instance->zone, is_usual, limits->zone_bytes_max) &&
           is_text(instance->version, is_usual, limits->version_bytes_max) &&
           has_valid_metadata(instance, limits) && instance_size(instance) <= limits->bytes_max;
}

bool parse_registered_record(Span body, RegisteredRecord *record) {
    Span fields;
    return read_tag(&body, TAG_VARINT(RECORD_TIME_MS)) && read_varint(&body, &record->time_ms) &&
           read_bytes_field(&body, RECORD_REGISTERED, &fields) &&
           read_optional_number(&body, RECORD_APPLY_VERSION, UINT32_MAX, &record->apply_version) &&
           body.size == 0 && read_bytes_field(&fields, REGISTERED_SERVICE, &record->service) &&
           read_bytes_field(&fields, REGISTERED_INSTANCE, &record->encoded_instance) &&
           read_bytes_field(&fields, REGISTERED_SESSION_ID, &record->session_id) &&
           fields.size == 0 && parse_instance(record->encoded_instance, &record->instance) &&
           is_text(record->instance.id, is_ascii, SIZE_MAX);
}

// --- spans of OTLP ---------------------------------------------------------------------------

enum { SPAN_TRACE_ID = 1, SPAN_ID = 2, SPAN_PARENT = 4, SPAN_NAME = 5, SPAN_KIND = 6 };
enum { SPAN_START = 7, SPAN_END = 8, SPAN_ATTRIBUTE = 9, SPAN_STATUS = 15, ID_BYTES = 8 };

// A field with its value in `number` or in `bytes`, depending on its wire type.
typedef struct {
    uint64_t tag, number;
    Span bytes;
} AnyField;

// Senders write their fields in different orders, and may add unknown ones.
static bool read_any_field(Span *from, AnyField *field) {
    if (!read_varint(from, &field->tag) || field->tag < TAG_VARINT(1) || field->tag > UINT16_MAX) {
        return false;
    }
    uint64_t type = field->tag & 7;
    if (type == TAG_VARINT(0)) return read_varint(from, &field->number);
    if (type == TAG_FIXED64(0)) return read_little_endian(from, 8, &field->number);
    if (type == TAG_FIXED32(0)) return read_little_endian(from, 4, &field->number);
    return type == TAG_BYTES(0) && read_sized(from, &field->bytes);
}

// `_ERROR` in collector/ingest/span_groups.py.
static bool is_error_status(Span status) {
    Span message;
    return status.size >= 2 && read_span(&status, status.size - 2, &message) &&
           span_equals(status, SPAN_OF("\x18\x02"));
}

bool parse_otlp_span(Span body, OtlpSpan *span) {
    Span trace = SPAN_OF(""), id = SPAN_OF(""), parent = SPAN_OF("");
    *span = (OtlpSpan){.name = SPAN_OF("")};
    for (AnyField field = {0}; body.size > 0;) {
        if (!read_any_field(&body, &field)) return false;
        // Python would check the encoding of an earlier name too.
        if (field.tag == TAG_BYTES(SPAN_NAME) && span->name.size > 0) return false;
        if (field.tag == TAG_BYTES(SPAN_NAME)) span->name = field.bytes;
        if (field.tag == TAG_BYTES(SPAN_TRACE_ID)) trace = field.bytes;
        if (field.tag == TAG_BYTES(SPAN_ID)) id = field.bytes;
        if (field.tag == TAG_BYTES(SPAN_PARENT)) parent = field.bytes;
        if (field.tag == TAG_VARINT(SPAN_KIND)) span->kind = field.number;
        if (field.tag == TAG_FIXED64(SPAN_START)) span->start_ns = field.number;
        if (field.tag == TAG_FIXED64(SPAN_END)) span->end_ns = field.number;
        if (field.tag == TAG_BYTES(SPAN_STATUS)) span->has_failed = is_error_status(field.bytes);
    }
    return span->kind <= INT32_MAX && trace.size == 2 * ID_BYTES && id.size == ID_BYTES &&
           read_big_endian(&trace, ID_BYTES, &span->trace_hi) &&
           read_big_endian(&trace, ID_BYTES, &span->trace_lo) &&
           read_big_endian(&id, ID_BYTES, &span->id) &&
           (parent.size == 0 || read_big_endian(&parent, ID_BYTES, &span->parent));
}

bool parse_next_attribute(Span *from, Span *whole, Span *key) {
    AnyField field = {0};
    for (Span start = *from; read_any_field(from, &field); start = *from) {
        if (field.tag == TAG_BYTES(SPAN_ATTRIBUTE) &&
            read_bytes_field(&field.bytes, PAIR_KEY, key)) {
            *whole = span_between(start, *from);
            return true;
        }
    }
    return false;
}

// --- gRPC ------------------------------------------------------------------------------------

bool parse_http2_frame(Span *from, Http2Frame *frame) {
    uint64_t size;
    return read_big_endian(from, 3, &size) && size <= HTTP2_FRAME_BYTES_MAX &&
           read_big_endian(from, 1, &frame->kind) && read_big_endian(from, 1, &frame->flags) &&
           read_big_endian(from, 4, &frame->stream) && frame->stream <= INT32_MAX &&
           read_span(from, size, &frame->payload);
}

bool parse_header_block(const Http2Frame *frame, Span *block) {
    enum { HAS_PRIORITY = 0x20, PRIORITY_BYTES = 5 };
    Span priority;
    *block = frame->payload;
    return frame->stream % 2 == 1 &&
           (frame->flags | HAS_PRIORITY) == (HTTP2_END_HEADERS | HAS_PRIORITY) &&
           read_span(block, frame->flags & HAS_PRIORITY ? PRIORITY_BYTES : 0, &priority);
}

bool parse_grpc_message(const Http2Frame *frame, Span *message) {
    uint64_t prefix; // the flag of compression is its first byte, so that flag must be 0
    *message = frame->payload;
    return (frame->flags == 0 || frame->flags == HTTP2_END_STREAM) &&
           read_big_endian(message, GRPC_PREFIX_BYTES, &prefix) && prefix == message->size;
}

// Leaves `text` as it is if another field is next.
static bool read_optional_ascii(Span *from, unsigned field, Span *text) {
    return !read_tag(from, TAG_BYTES(field)) ||
           (read_sized(from, text) && is_text(*text, is_ascii, SIZE_MAX));
}

static bool parse_envelope_header(Span *from, NacosEnvelope *envelope) {
    Span fields;
    if (envelope->header_count == PAIRS_CAPACITY || !read_sized(from, &fields)) return false;
    Pair *header = &envelope->headers[envelope->header_count++];
    *header = (Pair){SPAN_OF(""), SPAN_OF("")};
    return read_optional_ascii(&fields, PAIR_KEY, &header->key) &&
           read_optional_ascii(&fields, PAIR_VALUE, &header->value) && fields.size == 0;
}

bool parse_envelope(Span message, NacosEnvelope *envelope) {
    Span metadata, body;
    envelope->type = envelope->client_ip = SPAN_OF("");
    envelope->header_count = 0;
    if (!read_bytes_field(&message, ENVELOPE_METADATA, &metadata) ||
        !read_bytes_field(&message, ENVELOPE_BODY, &body) || message.size > 0 ||
        !read_bytes_field(&body, BODY_VALUE, &envelope->body) || body.size > 0) {
        return false;
    }
    // Nacos's schema declares the address before the headers, although its number is higher.
    if (!read_optional_ascii(&metadata, METADATA_TYPE, &envelope->type) ||
        !read_optional_ascii(&metadata, METADATA_CLIENT_IP, &envelope->client_ip)) {
        return false;
    }
    while (read_tag(&metadata, TAG_BYTES(METADATA_HEADERS))) {
        if (!parse_envelope_header(&metadata, envelope)) return false;
    }
    return read_optional_ascii(&metadata, METADATA_CLIENT_IP, &envelope->client_ip) &&
           metadata.size == 0;
}

// Consumes a text if it is next, and otherwise leaves the span as it is.
static bool read_literal(Span *from, Span literal) {
    Span rest = *from, found;
    if (!read_span(&rest, literal.size, &found) || !span_equals(found, literal)) return false;
    *from = rest;
    return true;
}

bool parse_health_check(Span message, Span *request_id) {
    NacosEnvelope envelope;
    if (!parse_envelope(message, &envelope) ||
        !span_equals(envelope.type, SPAN_OF("HealthCheckRequest"))) {
        return false;
    }
    Span json = envelope.body, end = SPAN_OF("\",\"module\":\"internal\"}");
    *request_id = SPAN_OF("");
    if (span_equals(json, SPAN_OF("{\"headers\":{},\"module\":\"internal\"}"))) return true;
    return (read_literal(&json, SPAN_OF("{\"headers\":{},\"requestId\":\"")) ||
            read_literal(&json, SPAN_OF("{\"requestId\":\""))) &&
           json.size >= end.size && read_span(&json, json.size - end.size, request_id) &&
           span_equals(json, end) && is_text(*request_id, is_alphanumeric, REQUEST_ID_CAPACITY);
}
