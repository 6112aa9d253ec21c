// Turns a publish of plain text into its log entry, and answers it: the twins of
// capabilities/configuration/plain.py, and of `_open_envelope` in api/native/capabilities.py.
#include "twins.h"

#include "parse.h"

enum { KEY_ITEMS = 3 };
enum { RESPONSE_EPOCH = 1, RESPONSE_REVISION = 2, RESPONSE_VERSION = 3 };

PyObject *twin_open_envelope(PyObject *self, PyObject *const *arguments) {
    Span body;
    Envelope envelope;
    if (!as_span(arguments[0], &body) || !parse_envelope(body, &envelope)) return DECLINED;
    OWNED capability = new_text(envelope.capability);
    OWNED operation = new_text(envelope.operation);
    OWNED request = new_bytes(envelope.body);
    if (capability == NULL || operation == NULL || request == NULL) return NULL;
    OWNED both = PyTuple_Pack(2, capability, operation);
    return both == NULL ? NULL : PyTuple_Pack(2, both, request);
}

PyObject *twin_plain_text_of(PyObject *self, PyObject *const *arguments) {
    Span body;
    PlainText text;
    if (!as_span(arguments[0], &body) || !parse_plain_text(body, &text)) return DECLINED;
    OWNED namespace_name = new_text(text.namespace_name);
    OWNED group = new_text(text.group);
    OWNED name = new_text(text.name);
    OWNED content = new_bytes(text.content);
    if (!namespace_name || !group || !name || !content) return NULL;
    return PyTuple_Pack(4, namespace_name, group, name, content);
}

static size_t item_size(const PlainText *text) {
    return optional_bytes_size(KEY_NAMESPACE, text->namespace_name.size) +
           optional_bytes_size(KEY_GROUP, text->group.size) +
           optional_bytes_size(KEY_SERVICE, text->name.size);
}

static void write_item(Writer *to, const PlainText *text) {
    write_field_head(to, PUBLISHED_ITEM, item_size(text));
    write_optional_bytes(to, KEY_NAMESPACE, text->namespace_name);
    write_optional_bytes(to, KEY_GROUP, text->group);
    write_optional_bytes(to, KEY_SERVICE, text->name);
}

static size_t version_size(Span content, Span checksum, Span author) {
    return bytes_field_size(VERSION_TYPE, SPAN_OF("text").size) +
           optional_bytes_size(VERSION_CONTENT, content.size) +
           optional_number_size(VERSION_SIZE_BYTES, content.size) +
           optional_bytes_size(VERSION_CHECKSUM, checksum.size) +
           optional_bytes_size(VERSION_AUTHOR, author.size);
}

static void write_version(Writer *to, Span content, Span checksum, Span author) {
    write_field_head(to, PUBLISHED_VERSION, version_size(content, checksum, author));
    write_bytes_field(to, VERSION_TYPE, SPAN_OF("text"));
    write_optional_bytes(to, VERSION_CONTENT, content);
    write_optional_number(to, VERSION_SIZE_BYTES, content.size);
    write_optional_bytes(to, VERSION_CHECKSUM, checksum);
    write_optional_bytes(to, VERSION_AUTHOR, author);
}

PyObject *twin_plain_entry(PyObject *self, PyObject *const *arguments) {
    PyObject *key = arguments[0], *content = arguments[1];
    PlainText text;
    Span author, checksum;
    uint64_t kept, kept_after_ms;
    bool is_usual =
        is_tuple_of(key, KEY_ITEMS) && as_utf8(PyTuple_GetItem(key, 0), &text.namespace_name) &&
        as_utf8(PyTuple_GetItem(key, 1), &text.group) &&
        as_utf8(PyTuple_GetItem(key, 2), &text.name) && as_span(content, &text.content) &&
        as_utf8(arguments[2], &author) && as_number(arguments[3], &kept) && kept <= UINT32_MAX &&
        as_number(arguments[4], &kept_after_ms);
    if (!is_usual) return DECLINED;
    OWNED hash = PyObject_CallFunctionObjArgs(shared.sha256, content, NULL);
    OWNED digest = hash == NULL ? NULL : CALL(hash, names.digest);
    if (digest == NULL) return NULL;
    if (!as_span(digest, &checksum)) return DECLINED;

    size_t published_size =
        bytes_field_size(PUBLISHED_ITEM, item_size(&text)) +
        bytes_field_size(PUBLISHED_VERSION, version_size(text.content, checksum, author)) +
        optional_number_size(PUBLISHED_VERSIONS_KEPT, kept) +
        optional_number_size(PUBLISHED_KEPT_AFTER_MS, kept_after_ms);
    Writer to;
    PyObject *entry = new_unwritten(bytes_field_size(ENTRY_PUBLISHED, published_size), &to);
    if (entry == NULL) return NULL;
    write_field_head(&to, ENTRY_PUBLISHED, published_size);
    write_item(&to, &text);
    write_version(&to, text.content, checksum, author);
    write_optional_number(&to, PUBLISHED_VERSIONS_KEPT, kept);
    write_optional_number(&to, PUBLISHED_KEPT_AFTER_MS, kept_after_ms);
    return written(entry, to);
}

PyObject *twin_published(PyObject *self, PyObject *const *arguments) {
    PyObject *proposal = arguments[0], *outcome = arguments[1];
    uint64_t epoch, revision, unchanged_since;
    Span version;
    bool is_usual = is_a(proposal, &Proposal.class) && is_a(outcome, &Outcome.class) &&
                    as_number(get(proposal, Proposal.epoch), &epoch) &&
                    as_number(get(proposal, Proposal.revision), &revision) &&
                    as_span(get(outcome, Outcome.encoded), &version) &&
                    as_number(get(outcome, Outcome.instance_revision), &unchanged_since) &&
                    unchanged_since == 0;
    if (!is_usual) return DECLINED;
    size_t size = number_field_size(RESPONSE_EPOCH, epoch) +
                  number_field_size(RESPONSE_REVISION, revision) +
                  bytes_field_size(RESPONSE_VERSION, version.size);
    Writer to;
    PyObject *response = new_unwritten(size, &to);
    if (response == NULL) return NULL;
    write_number_field(&to, RESPONSE_EPOCH, epoch);
    write_number_field(&to, RESPONSE_REVISION, revision);
    write_bytes_field(&to, RESPONSE_VERSION, version);
    return written(response, to);
}
