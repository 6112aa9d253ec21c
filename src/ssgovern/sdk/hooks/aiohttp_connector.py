"""The connector of a governed aiohttp session, which limits the idle time for each request.

aiohttp has one `keepalive_timeout` for all hosts. Lowering it would also make calls to outside
hosts repeat their TLS handshakes.
"""

from __future__ import annotations

from time import monotonic
from typing import Any
from weakref import WeakKeyDictionary

import aiohttp
from aiohttp.connector import Connection

_IDLE_LIMIT = "_ssgovern_idle_s"


def limit_idle_time(request: aiohttp.ClientRequest, idle_s: float) -> None:
    """Keep a request off connections that have been idle for longer. Other connectors ignore it."""
    vars(request)[_IDLE_LIMIT] = idle_s


class ExpiringConnector(aiohttp.TCPConnector):
    """aiohttp's default connector, which also obeys `limit_idle_time`."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._released_s: WeakKeyDictionary[Any, float] = WeakKeyDictionary()

    async def connect(self, req: aiohttp.ClientRequest, *listed: Any, **named: Any) -> Connection:
        idle_s = vars(req).get(_IDLE_LIMIT)
        while True:
            connection = await super().connect(req, *listed, **named)
            protocol = connection.protocol
            released_s = self._released_s.get(protocol)
            if idle_s is None or released_s is None or monotonic() - released_s < idle_s:
                break
            connection.close()
        connection.add_callback(lambda: self._released_s.update({protocol: monotonic()}))
        return connection
