"""The synchronous twin of `sdk/client/`, which `ssgovern.blocking` exports."""
