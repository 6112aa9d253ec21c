"""A governed Python service: `hop.py SERVICE PORT LANE [URL]`.

It answers with its instance's lane and the request's, followed by the answer from the URL.
"""

import os
import sys

import uvicorn
from starlette.responses import PlainTextResponse

import ssgovern

service, port, lane, *urls = sys.argv[1:]
http = ssgovern.httpx.client(timeout=60)


async def answer(scope, receive, send):
    if scope["type"] == "http":
        answers = [(await http.get(url)).raise_for_status().text for url in urls]
        own = f"{service}-{lane or 'base'}[{ssgovern.current_lane()}]"
        await PlainTextResponse(" ".join([own, *answers]), status)(scope, receive, send)


status = int(os.environ.get("STATUS", "200"))
metadata = {"lane": lane} if lane else {}
app = ssgovern.asgi.govern(
    answer,
    service=service,
    host="127.0.0.1",
    port=int(port),
    metadata=metadata,
    namespace=os.environ.get("SS_GOVERN_NAMESPACE", "default"),
    tls=os.environ.get("SS_GOVERN_TLS_CA", False),
)
uvicorn.run(app, port=int(port), log_level="warning")
