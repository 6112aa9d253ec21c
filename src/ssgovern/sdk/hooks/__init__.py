"""Connects HTTP and gRPC libraries to the governor in `sdk/calls/`, which makes every decision.

The hook for a client library wraps each request in an `Exchange` object, and the module `attempts`
then carries out the request. The public modules (`ssgovern.httpx` and so on) only import from here.
"""
