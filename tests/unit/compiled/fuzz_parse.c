// A coverage-guided fuzzer of compiled/c/parse.c, which scripts/sanitize.py builds and runs.
//
// Usage: fuzz_parse ROUNDS < seeds, each seed preceded by its length in two bytes. The same seeds
// and rounds give the same run. Each input has an allocation of its exact size, so that
// AddressSanitizer sees any read beyond it. Whether the parsers agree with Python is tested there.
#include "parse.h"

enum { INPUT_CAPACITY = 4096, CORPUS_CAPACITY = 4096, EDGES = 1 << 12 };

typedef struct {
    uint8_t bytes[INPUT_CAPACITY];
    size_t size;
} Input;

static Input corpus[CORPUS_CAPACITY];
static size_t corpus_size;
static uint64_t accepted[8];

// --- coverage --------------------------------------------------------------------------------

static bool seen[EDGES], is_new;
static uintptr_t previous;

// The compiler calls this in every block of parse.c.
void __sanitizer_cov_trace_pc(void) {
    uintptr_t here = (uintptr_t)__builtin_return_address(0) - (uintptr_t)parse_frame;
    size_t edge = (here * 31 + previous) % EDGES;
    previous = here;
    is_new |= !seen[edge];
    seen[edge] = true;
}

// --- properties ------------------------------------------------------------------------------

static void check_within(Span part, Span whole) {
    if (part.size == 0) return;
    ASSERT(part.at >= whole.at && part.size <= whole.size);
    ASSERT((size_t)(part.at - whole.at) <= whole.size - part.size);
}

// An accepted instance is encoded in exactly the announced size, and is accepted again unchanged.
static void check_registration(const Registration *first, const InstanceLimits *limits) {
    size_t instance_bytes = instance_size(&first->instance);
    size_t fields_bytes = bytes_field_size(REGISTRATION_SERVICE, first->service.size) +
                          bytes_field_size(REGISTRATION_INSTANCE, instance_bytes);
    size_t size = bytes_field_size(REQUEST_REGISTRATIONS, fields_bytes);
    ASSERT(instance_bytes <= limits->bytes_max);
    uint8_t *request = malloc(size), *again = malloc(instance_bytes);
    ASSERT(request != NULL && again != NULL);

    Writer to = {request, size};
    write_field_head(&to, REQUEST_REGISTRATIONS, fields_bytes);
    write_bytes_field(&to, REGISTRATION_SERVICE, first->service);
    write_field_head(&to, REGISTRATION_INSTANCE, instance_bytes);
    write_instance(&to, &first->instance);
    ASSERT(to.room == 0);

    Registration second;
    ASSERT(parse_registration((Span){request, size}, limits, &second));
    to = (Writer){again, instance_bytes};
    write_instance(&to, &second.instance);
    ASSERT(to.room == 0 && memcmp(again, request + size - instance_bytes, instance_bytes) == 0);
    free(request);
    free(again);
}

static void check_grpc(Span input) {
    Http2Frame frame;
    NacosEnvelope envelope;
    for (Span rest = input, part; parse_http2_frame(&rest, &frame);) {
        check_within(frame.payload, input);
        accepted[4] += parse_header_block(&frame, &part);
        check_within(part, frame.payload);
        accepted[5] += parse_grpc_message(&frame, &part);
        check_within(part, frame.payload);
    }
    if (!parse_envelope(input, &envelope)) return;
    accepted[6]++;
    Span id;
    if (parse_health_check(input, &id)) {
        accepted[7]++;
        check_within(id, envelope.body);
        ASSERT(id.size <= REQUEST_ID_CAPACITY);
    }
    check_within(envelope.type, input);
    check_within(envelope.client_ip, input);
    check_within(envelope.body, input);
    for (size_t i = 0; i < envelope.header_count; i++) {
        check_within(envelope.headers[i].key, input);
        check_within(envelope.headers[i].value, input);
    }
}

static void check_parsers(Span input) {
    // Wider than the parser's own capacities, which must hold for any limits from Python.
    const InstanceLimits limits = {9999, 9999, 128, 128, 9999, 128, 4096, 9999, 10000.0};
    Frame frame;
    Registration registration;
    RegisteredRecord record;
    OtlpSpan span;
    for (Span rest = input; parse_frame(&rest, 1000, &frame); accepted[0]++) {
        check_within(frame.body, input);
    }
    if (parse_registration(input, &limits, &registration)) {
        accepted[1]++;
        check_registration(&registration, &limits);
    }
    if (parse_registered_record(input, &record)) {
        accepted[2]++;
        check_within(record.instance.id, record.encoded_instance);
        check_within(record.session_id, input);
    }
    if (parse_otlp_span(input, &span)) {
        accepted[3]++;
        check_within(span.name, input);
        for (Span rest = input, whole, key; parse_next_attribute(&rest, &whole, &key);) {
            check_within(whole, input);
            check_within(key, whole);
        }
    }
}

// Keeps an input for further mutation if it is a seed or reaches new code.
static void run(const Input *input, bool is_seed) {
    uint8_t *exact = malloc(input->size);
    ASSERT(exact != NULL);
    memcpy(exact, input->bytes, input->size);
    is_new = is_seed;
    previous = 0;
    check_parsers((Span){exact, input->size});
    check_grpc((Span){exact, input->size});
    free(exact);
    if (is_new && corpus_size < CORPUS_CAPACITY) corpus[corpus_size++] = *input;
}

// --- mutation --------------------------------------------------------------------------------

static size_t below(size_t bound) {
    static uint64_t state = 0x9E3779B97F4A7C15; // xorshift64
    state ^= state << 13;
    state ^= state >> 7;
    state ^= state << 17;
    return (size_t)(state % bound);
}

// Replaces some bytes with a random byte, a neighbouring value, or a piece of another input.
static void mutate(Input *input) {
    size_t at = below(input->size + 1), rest = input->size - at;
    uint8_t byte = (uint8_t)(rest > 0 && below(2) ? input->bytes[at] + below(5) - 2 : below(256));
    Span inserted = {&byte, 1};
    size_t removed = rest > 0;
    if (below(2)) {
        const Input *other = &corpus[below(corpus_size)];
        size_t from = below(other->size + 1);
        inserted = (Span){other->bytes + from, below(other->size - from + 1) % 40};
        removed = below(2) && inserted.size <= rest ? inserted.size : below(rest + 1);
    }
    if (input->size - removed + inserted.size > INPUT_CAPACITY) return;
    memmove(input->bytes + at + inserted.size, input->bytes + at + removed, rest - removed);
    memcpy(input->bytes + at, inserted.at, inserted.size);
    input->size = input->size - removed + inserted.size;
}

int main(int argument_count, char **arguments) {
    ASSERT(argument_count == 2);
    static Input input;
    for (uint8_t length[2]; fread(length, 1, 2, stdin) == 2;) {
        input.size = (size_t)length[0] << 8 | length[1];
        ASSERT(input.size <= INPUT_CAPACITY);
        ASSERT(fread(input.bytes, 1, input.size, stdin) == input.size);
        run(&input, true);
    }
    ASSERT(corpus_size > 0);
    memset(accepted, 0, sizeof accepted);
    for (long rounds = atol(arguments[1]); rounds > 0; rounds--) {
        const Input *parent = &corpus[below(corpus_size)];
        memcpy(input.bytes, parent->bytes, input.size = parent->size);
        for (size_t times = 1 + below(3); times > 0; times--)
            mutate(&input);
        run(&input, false);
    }
    printf("%s rounds, corpus of %zu; accepted by each parser:", arguments[1], corpus_size);
    for (size_t i = 0; i < sizeof accepted / sizeof *accepted; i++) {
        printf(" %llu", (unsigned long long)accepted[i]);
        ASSERT(accepted[i] > 0); // or the seeds no longer reach this parser
    }
    printf("\n");
    return 0;
}
