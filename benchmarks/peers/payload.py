"""Key names and protobuf encoding for the etcd and ZooKeeper load clients."""

PARENT = "/registry/prod/DEFAULT"
NUMBER_DIGITS = 8
"""A fixed width lets a connection build all its requests from one template."""


def key_prefix(service: int) -> bytes:
    """Return all of a key but its number: `/registry/prod/DEFAULT/orders-<n>/10.1.2.3:8080-`."""
    return f"{PARENT}/orders-{service}/10.1.2.3:8080-".encode()


def varint(number: int) -> bytes:
    """Encode an unsigned number as protocol buffers do."""
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


def field_bytes(number: int, body: bytes) -> bytes:
    """Encode a length-delimited protobuf field."""
    return varint(number << 3 | 2) + varint(len(body)) + body
