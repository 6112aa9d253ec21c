"""Answers gRPC's standard health check, which a balancer sends without a token."""

from ssgovern.collector.membership import CollectorMembership
from ssgovern.errors import NotFoundError

HEALTH_CHECK = "/grpc.health.v1.Health/Check"
_SERVING, _NOT_SERVING = b"\x08\x01", b"\x08\x02"


def health_of(request: bytes, package: bytes, membership: CollectorMembership) -> bytes:
    """Return the encoded response. Raises NotFoundError for a service outside of `package`."""
    # The request's only field is the name of a service, behind its tag and its length.
    if (service := request[2:]) and not service.startswith(package):
        raise NotFoundError("this port has no such service: leave the name empty")
    return _SERVING if membership.is_ready else _NOT_SERVING
