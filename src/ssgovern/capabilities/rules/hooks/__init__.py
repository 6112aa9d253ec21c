"""Connects HTTP and gRPC libraries to the governor in `sdk/`, which makes every decision.

A client's hook describes one request as an `Exchange`; `attempts` runs it. The public modules
(`ssgovern.httpx` and so on) only import from here.
"""
