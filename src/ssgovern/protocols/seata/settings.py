"""The section `[seata]` of a node's configuration."""

from __future__ import annotations

from fnmatch import fnmatchcase
from ipaddress import ip_network
from typing import Annotated

from pydantic import AfterValidator, Field

from ssgovern.errors import SsGovernError
from ssgovern.model import check_name
from ssgovern.model.hosts import address_in, is_any, parse_address, port_in
from ssgovern.sdk.transactions.ids import DEFAULT_DOMAIN
from ssgovern.server.node.config import values
from ssgovern.server.node.config.keys import Allowed, ProtocolSection


def _name(name: str) -> str:
    try:
        check_name("name", name)
    except SsGovernError as error:
        raise ValueError(error.message) from None
    return name


def _advertise(text: str) -> str:
    if text and (is_any(parse_address(text).host) or not port_in(text)):
        raise ValueError
    return values.advertise(text)


def _domains(text: str) -> str:
    pairs = [part.partition("=") for part in text.split(",") if part.strip()]
    if not all(pattern.strip() and domain.strip() for pattern, _, domain in pairs):
        raise ValueError
    return ",".join(f"{pattern.strip()}={_name(domain.strip())}" for pattern, _, domain in pairs)


_Name = Annotated[str, AfterValidator(_name), Allowed("a name")]


class SeataSettings(ProtocolSection):
    """`[seata]`: the port for Seata clients."""

    carries_credentials = False

    port: Annotated[
        int, Field(ge=0, le=65535, description="port for Seata clients, usually 8091; 0: off")
    ] = 0
    allowed_networks: Annotated[
        str,
        AfterValidator(values.networks),
        Allowed("addresses and networks (10.0.0.0/8), separated by commas", several=True),
        Field(description="networks whose clients may connect; they send no credentials"),
    ] = "127.0.0.0/8,::1/128"
    advertise: Annotated[
        str,
        AfterValidator(_advertise),
        Allowed("host:port at which clients reach this port"),
        Field(description="host:port at which clients reach this port, if not where it listens"),
    ] = ""
    cluster: Annotated[_Name, Field(description="cluster that service groups are mapped to")] = (
        "default"
    )
    service: Annotated[_Name, Field(description="service that Nacos clients look up")] = (
        "seata-server"
    )
    group: Annotated[_Name, Field(description="its group, besides the default group")] = (
        "SEATA_GROUP"
    )
    domains: Annotated[
        str,
        AfterValidator(_domains),
        Allowed("PATTERN=DOMAIN, such as pay_*=pay; several with commas", several=True),
        Field(description="service groups whose transactions get a shard of their own"),
    ] = ""
    distinct_databases: Annotated[
        str,
        Allowed("names or patterns (shop_*), separated by commas", several=True),
        Field(description="names that different databases share, such as those of shards"),
    ] = ""

    def allows(self, address: str) -> bool:
        """Whether a client at an IP address may connect."""
        found, networks = address_in(address), filter(None, self.allowed_networks.split(","))
        return found is not None and any(found in ip_network(network) for network in networks)

    def domain_of(self, service_group: str) -> str:
        """Return the domain of the first pattern that matches a client's service group."""
        pairs = (part.partition("=") for part in self.domains.split(",") if part)
        matches = (domain for pattern, _, domain in pairs if fnmatchcase(service_group, pattern))
        return next(matches, DEFAULT_DOMAIN)
