"""Governs an ASGI application: registers it, enforces limits, passes on context, counts calls.

app = ssgovern.asgi.govern(app, service="payments", port=8000, version="v1")
"""

from ssgovern.asgi.governed import Governed, govern

__all__ = ["Governed", "govern"]
