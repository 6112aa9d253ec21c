"""Governs an ASGI application: registration, limits, context and counts.

app = ssgovern.asgi.govern(app, service="payments", port=8000)
"""

from ssgovern.asgi.governed import Governed, govern

__all__ = ["Governed", "govern"]
