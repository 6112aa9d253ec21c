"""A DNS resolver, and a caller and a callee of the gateway. See fault_reports.py for the output."""

import os
import threading
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import dns.exception
import dns.resolver


class Clock(BaseHTTPRequestHandler):
    """Answers with the tick that is encoded in the address at which it was called."""

    def do_GET(self):
        *_, high, low = map(int, self.connection.getsockname()[0].split("."))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"%d" % (high * 256 + low))

    def log_message(self, *_):
        """Keep the output clean."""


def resolve():
    resolver = dns.resolver.Resolver(configure=False)
    resolver.port, resolver.nameservers = 8600, os.environ["NODES"].split(",")
    return [each.port for each in resolver.resolve("orders.ssg", "SRV")]


def call():
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
        "http://127.0.0.1:8080/", timeout=10
    ) as response:
        return int(response.read())


def repeat(prefix, step):
    while True:
        try:
            line = f"{prefix} {step()}"
        except (OSError, dns.exception.DNSException) as error:
            line = f"{prefix} false\n{error}"
        os.write(1, f"{line}\n".encode())
        time.sleep(1)


threading.Thread(target=repeat, args=("dns reader list", resolve)).start()
threading.Thread(target=repeat, args=("gateway reader call", call)).start()
ThreadingHTTPServer(("", 8000), Clock).serve_forever()
