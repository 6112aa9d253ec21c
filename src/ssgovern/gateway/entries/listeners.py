"""The gateway's listeners. Pure.

They depend on no rule, because Envoy closes the connections of a listener that changes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from ssgovern.gateway.compiling.conditions import PATH_HEADER, every, header_fits
from ssgovern.gateway.compiling.limits import only_for
from ssgovern.gateway.compiling.model import (
    HEADER_COUNT_MAX,
    HEADERS_KIB_DEFAULT,
    Resource,
    extension,
)
from ssgovern.gateway.compiling.warnings import cut_response_log, warning_log
from ssgovern.gateway.entries import admission
from ssgovern.gateway.entries.error_pages import ErrorPage, local_replies
from ssgovern.gateway.xds.resources import ADS, AGENT_CLUSTER
from ssgovern.sdk.rules.language.entries import FORGEABLE

TABLE_NAME = "gateway"
HOST_HEADER = "ssg-to"
"""Chooses the virtual host: first the request's host, then the domain of the entry's service."""
LENGTH_HEADER = "ssg-length"
"""The length of a held body. Envoy does not let the agent set `content-length` itself."""
IGNORED_HEADER = "ssg-ignored"
"""Tells the script that the request came with an `x-forwarded-for` that was removed."""
_LACKS_LENGTH = every(
    header_fits("content-length", ("!*",)),
    header_fits(":method", ("!GET", "!HEAD", "!OPTIONS", "!CONNECT")),
    header_fits("content-type", ("!application/grpc*",)),
)
_LOGGED = {
    "time": "%START_TIME%",
    "client": "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%",
    "method": "%REQ(:method)%",
    "host": "%REQ(x-forwarded-host)%",
    # A query may hold a key or a token.
    "path": "%PATH(NQ:ORIG_OR_PATH)%",
    "status": "%RESPONSE_CODE%",
    "reason": "%RESPONSE_CODE_DETAILS%",
    "duration_ms": "%DURATION%",
    "received_bytes": "%BYTES_RECEIVED%",
    "sent_bytes": "%BYTES_SENT%",
    "entry": "%REQ(ssg-entry)%",
    "consumer": "%REQ(ssg-consumer)%",
    "instance": "%UPSTREAM_HOST%",
    # The instance is a name's first address, even if another one has connected.
    "connected_to": "%UPSTREAM_REMOTE_ADDRESS%",
    "user_agent": "%REQ(user-agent):200%",
    "request_id": "%REQ(x-request-id)%",
    "traceparent": "%REQ(traceparent):55%",
    "x_accel_redirect": "%CEL('x-accel-redirect' in response.headers)%",
}
_ACCEL_REDIRECT = (
    "'x-accel-redirect' in response.headers",
    (
        "the service answered with X-Accel-Redirect, which only nginx follows, so no file was "
        "sent. Keep nginx for this path; if it is in front, name it with --trusted-proxies"
    ),
)
_CHUNKED_BODY = (
    (
        "response.code in [400, 403, 411, 422] && response.code_details == 'via_upstream'"
        " && request.size > 0 && !('content-length' in request.headers)"
    ),
    (
        "the service rejected a request whose body had no Content-Length. Django under WSGI "
        "reads such a body as empty; `max-body` on the entry makes the gateway add the length"
    ),
)
_STREAMED_TO_WSGI = (
    (
        "request.size > 0 && !('content-length' in request.headers)"
        f" && '{admission.HOLD}' in filter_state && response.code_details == 'via_upstream'"
    ),
    (
        "a WSGI service received a body without Content-Length, which Django reads as empty. The "
        "gateway adds the length up to 16 MiB, except for gRPC and while its command restarts. Set "
        "`max-body` on the entry, or the metadata wsgi=false if the service reads such bodies"
    ),
)
_SERVER_ERROR: Resource = {
    "status_code_filter": {
        "comparison": {"op": "GE", "value": {"default_value": 500, "runtime_key": "ssg.failed"}}
    }
}
_OUT_OF_MEMORY = (
    "response.code_details.contains('overload')",
    "the gateway ended this request, because its memory is nearly full. Raise --max-memory",
    # Envoy sets no flag when it aborts the parsing of a request in HTTP/1.
    {"or_filter": {"filters": [{"response_flag_filter": {"flags": ["OM"]}}, _SERVER_ERROR]}},
)
_MAY_BE_CHUNKED: tuple[Resource, ...] = (
    {"header_filter": {"header": {"name": "content-length", "present_match": False}}},
    {
        "header_filter": {
            "header": {"name": ":method", "string_match": {"exact": "GET"}, "invert_match": True}
        }
    },
)


@dataclass(frozen=True, slots=True)
class GatewayOptions:
    """The flags of `ss-govern gateway` that shape its listeners."""

    host: str
    port: int | None
    tls_port: int | None = None
    trusted_proxies: tuple[str, ...] = ()
    """The networks whose `x-forwarded-for` and `x-forwarded-proto` are believed."""
    access_log: str = ""
    """A file, `-` for standard output, or empty for none."""
    headers_kib_max: int = HEADERS_KIB_DEFAULT
    proxy_protocol: tuple[str, ...] = ()
    """If there are any, only these networks may connect, and only with the PROXY protocol."""
    sends_real_ip: bool = False
    error_pages: tuple[ErrorPage, ...] = ()
    is_outermost: bool = False
    """Whether the user has stated that no HTTP proxy is in front."""


def listeners_of(
    options: GatewayOptions, filters: Sequence[Resource], certificates: Iterable[str]
) -> Iterator[Resource]:
    """Yield the listeners. `filters` are those of the callees' rules."""
    chain = {"filters": [{"name": "http", "typed_config": _manager(options, filters)}]}
    if options.port is not None:
        yield _listener("gateway", options, options.port, chain)
    # Envoy chooses among the certificates by the name that the client asks for.
    secrets = [{"name": name, "sds_config": ADS} for name in certificates]
    if options.tls_port is not None and secrets:
        context = extension(
            "transport_sockets.tls.v3.DownstreamTlsContext",
            common_tls_context={
                "tls_certificate_sds_secret_configs": secrets,
                "alpn_protocols": ["h2", "http/1.1"],
            },
        )
        secured = {
            "transport_socket": {"name": "tls", "typed_config": context},
            "transport_socket_connect_timeout": "10s",
        }
        yield _listener("gateway-tls", options, options.tls_port, chain | secured)


def _listener(name: str, options: GatewayOptions, port: int, chain: Resource) -> Resource:
    address = {"address": options.host, "port_value": port, "ipv4_compat": options.host == "::"}
    listener: Resource = {
        "name": name,
        "address": {"socket_address": address},
        # Otherwise a second gateway on the same port would silently get half of the requests.
        "enable_reuse_port": False,
        "per_connection_buffer_limit_bytes": 1 << 20,
        "filter_chains": [chain],
    }
    if options.proxy_protocol:
        reader = extension("filters.listener.proxy_protocol.v3.ProxyProtocol")
        listener["listener_filters"] = [{"name": "proxy-protocol", "typed_config": reader}]
        # The filter believes any peer, so the connections of other peers must find no chain.
        peers = admission.ranges_of(options.proxy_protocol)
        only = {"filter_chain_match": {"direct_source_prefix_ranges": peers}}
        listener["filter_chains"] = [chain | only]
    return listener


def _manager(options: GatewayOptions, filters: Sequence[Resource]) -> Resource:
    return extension(
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix=TABLE_NAME,
        rds={"route_config_name": TABLE_NAME, "config_source": ADS},
        http_filters=_filters(filters),
        normalize_path=True,
        merge_slashes=True,
        # Each host's first routes refuse these, unless an entry has `odd-paths`.
        path_with_escaped_slashes_action="KEEP_UNCHANGED",
        strip_trailing_host_dot=True,
        # The route table sets it instead, before an entry's edits.
        server_header_transformation="PASS_THROUGH",
        early_header_mutation_extensions=[_cleaning(options)],
        upgrade_configs=[{"upgrade_type": "websocket"}],
        request_headers_timeout="30s",
        stream_idle_timeout="3600s",
        common_http_protocol_options={
            "idle_timeout": "900s",
            "max_headers_count": HEADER_COUNT_MAX,
        },
        max_request_headers_kb=options.headers_kib_max,
        http_protocol_options={
            "accept_http_10": True,
            "default_host_for_http_10": "unnamed",
            # Apache's HttpClient 5.4 offers this with every GET, and Envoy would answer 403.
            "ignore_http_11_upgrade": [{"prefix": "TLS/"}],
        },
        http2_protocol_options={"max_concurrent_streams": 256},
        access_log=list(_logs(options)),
        **_client_address(options.trusted_proxies),
        **local_replies(options.error_pages),
    )


def _filters(of_callees: Sequence[Resource]) -> list[Resource]:
    def fixed(name: str, kind: str, *, is_off: bool = True, **fields: object) -> Resource:
        settings = extension(f"filters.http.{kind}", **fields)
        return {"name": name, "disabled": is_off, "typed_config": settings}

    def discovered(name: str, kind: str, *, is_off: bool) -> Resource:
        source = {"config_source": ADS, "type_urls": [extension(f"filters.http.{kind}")["@type"]]}
        return {"name": name, "disabled": is_off, "config_discovery": source}

    # Envoy's list of types to compress leaves out event streams, which must not be buffered.
    gzip = {"name": "gzip", "typed_config": extension("compression.gzip.compressor.v3.Gzip")}
    # The offsets of a range count uncompressed bytes.
    responses = {"uncompressible_response_codes": [206], "weaken_etag_on_compress": True}
    # Responses pass the filters in reverse, so this removes only the service's own header.
    no_origin = {"response_mutations": [{"remove": "access-control-allow-origin"}]}
    length = {"key": "content-length", "value": f"%REQ({LENGTH_HEADER})%"}
    copy = {"append": {"header": length, "append_action": "ADD_IF_ABSENT"}}
    measured = {"request_mutations": [copy, {"remove": LENGTH_HEADER}]}
    return [
        fixed(
            admission.GZIP,
            "compressor.v3.Compressor",
            compressor_library=gzip,
            response_direction_config=responses,
        ),
        fixed(admission.AFFINITY, "stateful_session.v3.StatefulSession"),
        fixed(admission.HEADERS, "header_mutation.v3.HeaderMutation"),
        fixed(admission.BACK, "lua.v3.Lua", default_source_code=admission.back_script()),
        fixed(admission.CORS, "cors.v3.Cors"),
        fixed(admission.ORIGIN, "header_mutation.v3.HeaderMutation", mutations=no_origin),
        fixed(admission.ADDRESSES, "rbac.v3.RBAC"),
        discovered(admission.TOKENS, "jwt_authn.v3.JwtAuthentication", is_off=True),
        discovered(admission.SCRIPT, "lua.v3.Lua", is_off=False),
        *of_callees,
        {"name": admission.HOLD, "disabled": True, "typed_config": _body_length()},
        fixed(admission.LENGTH, "header_mutation.v3.HeaderMutation", mutations=measured),
        {"name": admission.PAUSE, "disabled": True, "typed_config": _pause()},
        fixed("router", "router.v3.Router", is_off=False, suppress_envoy_headers=True),
    ]


def _body_length() -> Resource:
    """Return the settings of the filter that holds a body for `body_lengths.py`."""
    settings = extension(
        "filters.http.ext_proc.v3.ExternalProcessor",
        grpc_service={"envoy_grpc": {"cluster_name": AGENT_CLUSTER}},
        processing_mode={"request_body_mode": "BUFFERED_PARTIAL", "response_header_mode": "SKIP"},
        forward_rules={"allowed_headers": {"patterns": [{"exact": ":method"}]}},
        failure_mode_allow=True,
        message_timeout="5s",
    )
    return only_for(_LACKS_LENGTH, settings)


def _pause() -> Resource:
    """Return the settings of the filter that keeps an unfinished held body from being doubled.

    The holding filter passes on its part of the body, and then the request's buffer. Without a
    pause, the router would by then have copied that part into the buffer, for a retry.
    """
    delay = {"fixed_delay": "0.001s", "percentage": {"numerator": 100}}
    return only_for(_LACKS_LENGTH, extension("filters.http.fault.v3.HTTPFault", delay=delay))


def _cleaning(options: GatewayOptions) -> Resource:
    """Return the changes to a request's headers that come before all else."""
    changes: list[Resource] = [
        {"remove_on_match": {"key_matcher": {"safe_regex": {"regex": FORGEABLE}}}}
    ]
    added = {
        HOST_HEADER: "%REQ(:authority)%",
        "x-forwarded-host": "%REQ(:authority)%",
        PATH_HEADER: "%PATH(NQ:PATH)%",
    }
    # Behind trusted proxies this is still the proxy's address, which the script corrects.
    client = "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"
    if options.sends_real_ip:
        added["x-real-ip"] = client
    if not options.is_outermost:
        ignored = {"key": IGNORED_HEADER, "value": "%REQ(x-forwarded-for):1%"}
        changes.append({"append": {"header": ignored}})
    if not options.trusted_proxies:
        changes.append({"remove": "x-forwarded-for"})
        added["x-forwarded-for"] = client
    for name, value in added.items():
        changes.append({"append": {"header": {"key": name, "value": value}}})
    kind = "http.early_header_mutation.header_mutation.v3.HeaderMutation"
    return {"name": "clean", "typed_config": extension(kind, mutations=changes)}


def _client_address(trusted: Sequence[str]) -> Resource:
    if not trusted:
        return {"use_remote_address": True, "skip_xff_append": True}
    settings = extension(
        "http.original_ip_detection.xff.v3.XffConfig",
        xff_trusted_cidrs={"cidrs": admission.ranges_of(trusted)},
        skip_xff_append=True,
    )
    return {"original_ip_detection_extensions": [{"name": "xff", "typed_config": settings}]}


def _logs(options: GatewayOptions) -> Iterator[Resource]:
    if options.access_log:
        yield _access_log(options.access_log)
    yield warning_log(*_CHUNKED_BODY, *_MAY_BE_CHUNKED)
    yield warning_log(*_STREAMED_TO_WSGI, *_MAY_BE_CHUNKED)
    yield warning_log(*_OUT_OF_MEMORY)
    yield cut_response_log()
    # A proxy in front may be an nginx that sends the file.
    if not options.trusted_proxies:
        yield warning_log(*_ACCEL_REDIRECT)


def _access_log(path: str) -> Resource:
    form = {"json_format": _LOGGED}
    settings = (
        extension("access_loggers.stream.v3.StdoutAccessLog", log_format=form)
        if path == "-"
        else extension("access_loggers.file.v3.FileAccessLog", path=path, log_format=form)
    )
    return {"name": "access", "typed_config": settings}
