// Encodes and decodes the bodies of log entries: the twins of wire/records.py.
#include "twins.h"

#include "parse.h"

// `handmade.part_record`.
static PyObject *encode_part_record(PyObject *record) {
    Span name, entry;
    uint64_t time_ms, apply_version;
    bool is_usual = as_utf8(get(record, PartRecord.capability), &name) &&
                    as_span(get(record, PartRecord.body), &entry) &&
                    as_number(get(record, PartRecord.time_ms), &time_ms) &&
                    as_number(get(record, PartRecord.apply_version), &apply_version);
    if (!is_usual) return DECLINED;

    size_t capability_size = bytes_field_size(CAPABILITY_NAME, name.size) +
                             optional_bytes_size(CAPABILITY_BODY, entry.size);
    size_t size = optional_number_size(RECORD_TIME_MS, time_ms) +
                  optional_number_size(RECORD_APPLY_VERSION, apply_version) +
                  bytes_field_size(RECORD_CAPABILITY, capability_size);
    Writer to;
    PyObject *body = new_unwritten(size, &to);
    if (body == NULL) return NULL;
    write_optional_number(&to, RECORD_TIME_MS, time_ms);
    write_optional_number(&to, RECORD_APPLY_VERSION, apply_version);
    write_field_head(&to, RECORD_CAPABILITY, capability_size);
    write_bytes_field(&to, CAPABILITY_NAME, name);
    write_optional_bytes(&to, CAPABILITY_BODY, entry);
    return written(body, to);
}

// `handmade.registered_record`.
static PyObject *encode_registration(PyObject *record) {
    if (get(record, InstanceToRegister.condition) != Py_None) return DECLINED;
    OWNED service_field = PyObject_CallFunctionObjArgs(
        shared.service_field, get(record, InstanceToRegister.key), NULL
    );
    if (service_field == NULL) return NULL;

    Span service, instance, session_id;
    uint64_t time_ms, apply_version;
    bool is_usual = as_span(service_field, &service) &&
                    as_span(get(record, InstanceToRegister.instance), &instance) &&
                    as_span(get(record, InstanceToRegister.session_id), &session_id) &&
                    as_number(get(record, InstanceToRegister.time_ms), &time_ms) &&
                    as_number(get(record, InstanceToRegister.apply_version), &apply_version);
    if (!is_usual) return DECLINED;

    size_t registered_size = service.size + bytes_field_size(REGISTERED_INSTANCE, instance.size) +
                             bytes_field_size(REGISTERED_SESSION_ID, session_id.size);
    size_t size = number_field_size(RECORD_TIME_MS, time_ms) +
                  bytes_field_size(RECORD_REGISTERED, registered_size) +
                  optional_number_size(RECORD_APPLY_VERSION, apply_version);
    Writer to;
    PyObject *body = new_unwritten(size, &to);
    if (body == NULL) return NULL;
    write_number_field(&to, RECORD_TIME_MS, time_ms);
    write_field_head(&to, RECORD_REGISTERED, registered_size);
    write_span(&to, service);
    write_bytes_field(&to, REGISTERED_INSTANCE, instance);
    write_bytes_field(&to, REGISTERED_SESSION_ID, session_id);
    write_optional_number(&to, RECORD_APPLY_VERSION, apply_version);
    return written(body, to);
}

PyObject *twin_encode_record(PyObject *self, PyObject *const *arguments) {
    PyObject *record = arguments[0];
    if (is_a(record, &InstanceToRegister.class)) return encode_registration(record);
    if (is_a(record, &PartRecord.class)) return encode_part_record(record);
    return DECLINED;
}

PyObject *twin_decode_record(PyObject *self, PyObject *const *arguments) {
    Span body;
    RegisteredRecord record;
    if (!as_span(arguments[0], &body) || !parse_registered_record(body, &record)) return DECLINED;

    OWNED service = new_bytes(record.service);
    OWNED key = service == NULL ? NULL : PyObject_CallFunctionObjArgs(shared.key_of, service, NULL);
    if (key == NULL) return NULL;
    OWNED id = new_text(record.instance.id);
    OWNED instance = new_bytes(record.encoded_instance);
    OWNED session_id = new_bytes(record.session_id);
    OWNED time_ms = new_number(record.time_ms);
    OWNED lease_ms = new_number(record.instance.lease_ms);
    OWNED apply_version = new_number(record.apply_version);
    if (!id || !instance || !session_id || !time_ms || !lease_ms || !apply_version) return NULL;
    return NEW(
        InstanceToRegister, key, id, instance, session_id, time_ms,
        boolean(record.instance.persistent), boolean(record.instance.in_traffic), lease_ms, Py_None,
        apply_version, Py_False
    );
}
