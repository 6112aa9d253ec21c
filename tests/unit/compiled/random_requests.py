"""Random requests: mostly usual ones, others just beyond a limit or a rule, some damaged."""

from __future__ import annotations

import random

from ssgovern import limits
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.wire.capability import request_to
from ssgovern.wire.frames import HEARTBEAT_PUSH, Kind, MessageType, encode_frame
from ssgovern.wire.handmade import varint
from ssgovern.wire.pb import configuration_pb2, model_pb2, native_pb2

# The role of the histories may write only the names that begin with "pay".
SERVICES = ("pay", "pay", "pay-2", "orders", "订单")
ODD_NAMES = ("", "a b", "a@@b", "a*", "x" * 300)
ODD_TEXTS = ("", " ", "a b", "a*", "a?", "a@b", "é", "\x7f", "\n", "\0", "~", "!")
ODD_HOSTS = ("0.0.0.0", "::1", "[::1]", "::", "a:80", "http://a", "-a", "_a", "0a", "*", "A_b-c.")
ODD_WEIGHTS = (0.0, -0.0, -1.0, 5e-324, 10_000.0, 10_000.001, float("inf"), float("nan"))
KEYS = ("a", "ab", "abc", "aa", "b", "app", "app.version", "A", "k k", "~")
ITEMS = ("pay", "pay", "pay-2", "orders.txt", "配置")


def field(number: int, body: bytes) -> bytes:
    return varint(number << 3 | 2) + varint(len(body)) + body


def damaged(rng: random.Random, body: bytes) -> bytes:
    """Change, insert, remove or repeat bytes at one place."""
    at = rng.randrange(len(body) + 1)
    return rng.choice(
        (
            body[:at],
            body[:at] + rng.randbytes(1) + body[at + 1 :],
            body[:at] + bytes((rng.choice((0, 1, 127, 128, 255)),)) + body[at + 1 :],
            body[:at] + rng.randbytes(1) + body[at:],
            body[:at] + body[at + 1 :],
            body + body[at:],
        )
    )


def around(rng: random.Random, limit: int) -> str:
    return "x" * (limit + rng.choice((-1, 0, 1)))


def service(rng: random.Random, names: tuple[str, ...] = SERVICES) -> model_pb2.ServiceKey:
    name = rng.choice(ODD_NAMES if rng.random() < 0.02 else names)
    return model_pb2.ServiceKey(namespace="prod", group="default", service=name)


def instance_id(rng: random.Random) -> str:
    return f"i{rng.randrange(rng.choice((5, 10**6)))}"


def _make_odd(rng: random.Random, instance: model_pb2.Instance) -> None:
    texts = {
        "id": limits.INSTANCE_ID_CHARS_MAX,
        "host": limits.HOST_BYTES_MAX,
        "zone": limits.ZONE_BYTES_MAX,
        "version": limits.VERSION_BYTES_MAX,
    }
    name = rng.choice(list(texts))
    match rng.randrange(12):
        case 0:
            setattr(instance, name, rng.choice(ODD_TEXTS))
        case 1:
            setattr(instance, name, around(rng, texts[name]))
        case 2:
            instance.host = rng.choice(ODD_HOSTS)
        case 3:
            instance.port = rng.choice((0, 1, 65535, 65536, 2**32 - 1))
        case 4:
            instance.weight = rng.choice(ODD_WEIGHTS)
        case 5:
            instance.status = rng.choice((3, 4, -1))
        case 6:
            instance.metadata[rng.choice((*ODD_TEXTS, "k"))] = rng.choice(ODD_TEXTS)
        case 7:
            instance.metadata[around(rng, limits.METADATA_KEY_BYTES_MAX)] = ""
        case 8:
            instance.metadata["long"] = around(rng, limits.METADATA_VALUE_BYTES_MAX)
        case 9:
            instance.metadata.clear()
            count = len(around(rng, limits.METADATA_PAIRS_MAX))
            instance.metadata.update({str(number): "v" for number in range(count)})
        case 10:
            value = "v" * min(limits.METADATA_VALUE_BYTES_MAX, limits.INSTANCE_BYTES_MAX // 4)
            instance.metadata.update(dict.fromkeys("1234"[: rng.choice((3, 4))], value))
        case _:
            by_node = ("lease_ms", "revision", "unhealthy", "out_of_service", "remove_after_ms")
            setattr(instance, rng.choice(by_node), 1)


def instance(rng: random.Random) -> bytes:
    """Return an encoded instance, with its metadata in any order, as other languages send it."""
    message = model_pb2.Instance(
        id=instance_id(rng) if rng.random() < 0.8 else "",
        host=rng.choice(("10.1.2.3", "web-1.example")),
        port=rng.randrange(1, 65536),
        weight=rng.choice((100.0, 100.0, 0.5, 0.0)),
        status=rng.choice((0, 0, 0, 1, 2, 3)),
        zone=rng.choice(("", "east")),
        version=rng.choice(("", "1.2")),
        metadata={key: rng.choice(("", "v", "a\tb")) for key in rng.sample(KEYS, rng.randrange(5))},
        persistent=rng.random() < 0.3,
    )
    if rng.random() < 0.25:
        _make_odd(rng, message)
    pairs = [
        field(8, field(1, key.encode()) + field(2, value.encode()))
        for key, value in sorted(message.metadata.items())
    ]
    if pairs and rng.random() < 0.03:
        pairs.append(field(8, field(1, b"a") + field(2, b"again")))
    rng.shuffle(pairs)
    last = model_pb2.Instance(persistent=message.persistent, lease_ms=message.lease_ms)
    for name in ("metadata", "persistent", "lease_ms"):
        message.ClearField(name)
    encoded = message.SerializeToString() + b"".join(pairs) + last.SerializeToString()
    return damaged(rng, encoded) if rng.random() < 0.1 else encoded


def _registration(rng: random.Random) -> bytes:
    key = service(rng).SerializeToString()
    if rng.random() < 0.02:
        key = damaged(rng, key)
    fields = field(1, key) + field(2, instance(rng))
    if rng.random() < 0.03:
        fields += field(3, native_pb2.Condition(none=True).SerializeToString())
    return field(1, fields)


def _register(rng: random.Random) -> bytes:
    body = _registration(rng)
    if rng.random() < 0.05:
        body += rng.choice((_registration(rng), b"\x18\x01", b"\x12\x00"))
    return damaged(rng, body) if rng.random() < 0.03 else body


def publish(rng: random.Random) -> bytes:
    """Return a PublishConfigRequest."""
    request = configuration_pb2.PublishConfigRequest(item=service(rng, ITEMS))
    version = request.version
    version.type = "text"
    version.content = b"%d" % rng.randrange(4) * rng.choice((1, 1, 200))
    match rng.randrange(40):
        case 0:
            version.content = around(rng, config_limits.CONFIG_PUSH_BYTES_MAX).encode()
        case 1:
            version.content = around(rng, min(config_limits.CONFIG_CONTENT_BYTES_MAX, 999)).encode()
        case 2:
            version.content = rng.choice((b"", b"\xff"))
        case 3:
            version.comment, version.description = rng.choices(ODD_TEXTS, k=2)
        case 4:
            version.labels["team"] = "a"
        case 5:
            version.deleted = True
        case 6:
            version.audience.percent = 50
        case 7:
            request.if_version = rng.randrange(3)
        case 8:
            request.secret = rng.random() < 0.5
        case 9:
            version.restores = rng.randrange(1, 4)
        case 10:
            version.type = "json"
        case 11:
            version.author = "somebody else"
        case 12:
            request.item.service = "@pay/ssg-rules.limits.yaml"
    body = request.SerializeToString()
    return damaged(rng, body) if rng.random() < 0.05 else body


def heartbeat(rng: random.Random) -> bytes:
    """Return the frame of a heartbeat: one-way, with a response, or asking for quiet time."""
    request = native_pb2.HeartbeatRequest(only_follows=rng.random() < 0.3).SerializeToString()
    asking = encode_frame(Kind.REQUEST, MessageType.HEARTBEAT, rng.randrange(2**32), request)
    return rng.choice((HEARTBEAT_PUSH, asking))


def drained_and_back(rng: random.Random) -> bytes:
    """Return frames that register an instance again after an operator's decision outlived it."""
    key, name = service(rng), instance_id(rng)
    register = native_pb2.RegisterRequest()
    register.registrations.add(service=key, instance=model_pb2.Instance(id=name, host="h", port=1))
    change = native_pb2.InstanceChange(out_of_service=True)
    requests = (
        (MessageType.REGISTER, register),
        (
            MessageType.UPDATE,
            native_pb2.UpdateRequest(service=key, instance_id=name, change=change),
        ),
        (MessageType.DEREGISTER, native_pb2.DeregisterRequest(service=key, instance_id=name)),
        (MessageType.REGISTER, register),
    )
    return b"".join(
        encode_frame(Kind.REQUEST, type_, 1, request.SerializeToString())
        for type_, request in requests
    )


def frame(rng: random.Random) -> bytes:
    """Return a frame from a client, or rarely a few that belong together."""

    def request(type_: MessageType, body: bytes) -> bytes:
        return encode_frame(Kind.REQUEST, type_, rng.choice((1, 300, 2**32 - 1)), body)

    draw = rng.random()
    if draw < 0.002:
        return drained_and_back(rng)
    if draw < 0.62:
        return request(MessageType.REGISTER, _register(rng))
    if draw < 0.84:
        envelope = request_to("config", "publish", configuration_pb2.PublishConfigRequest())
        envelope.body = publish(rng)
        body = envelope.SerializeToString()
        return request(MessageType.CAPABILITY, damaged(rng, body) if rng.random() < 0.04 else body)
    named = {"service": service(rng), "instance_id": f"i{rng.randrange(5)}", "any_owner": True}
    if draw < 0.89:
        body = native_pb2.DeregisterRequest(**named).SerializeToString()
        return request(MessageType.DEREGISTER, body)
    if draw < 0.90:
        change = native_pb2.InstanceChange(out_of_service=True)
        body = native_pb2.UpdateRequest(**named, change=change).SerializeToString()
        return request(MessageType.UPDATE, body)
    if draw < 0.92:
        body = native_pb2.GetRequest(service=service(rng)).SerializeToString()
        return request(MessageType.GET, body)
    if draw < 0.993:
        return heartbeat(rng)
    if draw < 0.997:
        return request(MessageType.GOODBYE, b"")
    return damaged(rng, HEARTBEAT_PUSH)


def otlp_span(rng: random.Random) -> bytes:
    """Return an OTLP span whose fields are in any order, and may be missing, repeated or odd."""

    def size(usual: int) -> int:
        return usual if rng.random() < 0.97 else rng.randrange(20)

    def attribute() -> bytes:
        key = rng.choice((b"http.route", b"server.port", b"http.rout", b"http.routes", b"x", b""))
        value = field(1, b"v" * rng.choice((0, 1, 5, 5, 5, 200, 200, 2_100)))
        return field(9, b"".join(rng.sample([field(1, key), field(2, value)], 2)))

    start_ns = rng.choice((0, 1_000, 9_999_999_999, rng.getrandbits(59), rng.getrandbits(59)))
    day_ns = 86_400 * 10**9
    duration_ns = rng.choice((0, 1_000, 10**9, day_ns, day_ns + 1_000, rng.getrandbits(36), -1))
    end_ns = (start_ns + duration_ns) % (1 << 64)
    fields = [field(1, rng.randbytes(size(16))), field(2, rng.randbytes(size(8)))]
    others = [
        field(4, rng.randbytes(size(8))),
        field(5, rng.choice(("", "GET /", "订单", "订" * 257)).encode()),
        b"\x30" + rng.choice((*map(int.to_bytes, range(7)), b"\x82\x80\x80\x80\x10")),
        b"\x39" + start_ns.to_bytes(8, "little"),
        b"\x41" + end_ns.to_bytes(8, "little"),
        field(15, rng.choice((b"", b"\x18\x01", b"\x18\x02", field(2, b"no") + b"\x18\x02"))),
        b"\x85\x01" + rng.randbytes(4),
        *(attribute() for _ in range(4)),
    ]
    fields += [other for other in others for _ in range(rng.choice((0, 1, 1, 1, 1, 1, 1, 2)))]
    rng.shuffle(fields)
    return b"".join(fields)
