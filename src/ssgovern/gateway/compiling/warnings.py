"""Settings that make Envoy write a warning to standard error when a request goes wrong. Pure."""

from __future__ import annotations

from ssgovern.gateway.compiling.model import Resource, extension


def warning_log(condition: str, advice: str, *first: Resource) -> Resource:
    """Return a log that writes a line to standard error for each request that meets a condition.

    An expression is costly to evaluate, so the native filters in `first` rule out most requests.
    """
    request = "%REQ(:method)% %PATH(NQ:ORIG_OR_PATH):200% (%REQ(ssg-entry)%) got %RESPONSE_CODE%"
    form = {"text_format_source": {"inline_string": f"warning: {request}: {advice}\n"}}
    test = extension("access_loggers.filters.cel.v3.ExpressionFilter", expression=condition)
    last = {"extension_filter": {"name": "condition", "typed_config": test}}
    return {
        "name": "warning",
        "filter": {"and_filter": {"filters": [*first, last]}} if first else last,
        "typed_config": extension("access_loggers.stream.v3.StderrAccessLog", log_format=form),
    }


def cut_response_log() -> Resource:
    """Return the log of responses that `timeout` ends after their head, as the SDK would not."""
    return warning_log(
        "response.code_details == 'response_timeout' && response.code < 400",
        "`timeout` ended the response before its last byte. For downloads and streams, use "
        "`attempt-timeout` in the call rule instead, which ends with the response's head",
        {"response_flag_filter": {"flags": ["UT"]}},
    )


def warning_filter(text: str) -> Resource:
    """Return a filter that warns at the first request that each of Envoy's workers gives it."""
    # Escapes keep a rule's name from being read as part of the script.
    escaped = "".join(f"\\{byte}" for byte in f"warning: {text}\n".encode())
    script = (
        f'local text = "{escaped}"\n'
        "function envoy_on_request() if text then io.stderr:write(text); text = nil end end"
    )
    return extension("filters.http.lua.v3.Lua", default_source_code={"inline_string": script})
