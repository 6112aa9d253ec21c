"""A program that keeps a stream to a node as the Spring starter does, for the simulator."""

import asyncio
import json
from contextlib import suppress
from itertools import count

from websockets.client import ClientProtocol
from websockets.frames import Frame, Opcode
from websockets.uri import parse_uri

from ssgovern.capabilities.polling.bodies import PolledChanges
from support.pollers import API, Poller, until


class Socket:
    """A WebSocket to a node's HTTP port."""

    def __init__(self, node, query="", token="", origin=None):
        self._node, self._token = node, token
        uri = parse_uri(f"ws://127.0.0.1{API}/following/default/stream?{query}")
        self.frames = ClientProtocol(uri, origin=origin, max_size=None)
        self.messages = []
        self.status = 0
        self.is_closed = False
        self._numbers = count(1)

    async def open(self):
        self._reader, self._writer = await asyncio.open_connection(f"n{self._node}", 7421)
        request = self.frames.connect()
        if self._token:
            request.headers["authorization"] = self._token
        self.frames.send_request(request)
        self._flush()
        while not self.status and not self.is_closed:
            await self.read()
        return self

    async def read(self):
        """Wait for some bytes, and add the messages in them to `messages`."""
        if not (received := await self._reader.read(1 << 20)):
            self.is_closed = True
            return
        self.frames.receive_data(received)
        for event in self.frames.events_received():
            if not isinstance(event, Frame):
                self.status = event.status_code
            elif event.opcode is Opcode.TEXT:
                self.messages.append(json.loads(bytes(event.data)))
            elif event.opcode is Opcode.CLOSE:
                self.is_closed = True

    def send(self, **message):
        number = next(self._numbers)
        self.send_text(json.dumps({"request": number, **message}))
        return number

    def send_text(self, text):
        self.frames.send_text(text.encode())
        self._flush()

    async def ask(self, **message):
        number = self.send(**message)
        while not (
            found := [received for received in self.messages if received["request"] == number]
        ):
            assert not self.is_closed, self.frames.close_rcvd
            await self.read()
        return found[0]["status"], found[0]["body"]

    async def closed(self):
        """Return the node's reason once it has closed the stream."""
        while not self.is_closed:
            await self.read()
        return self.frames.close_rcvd and self.frames.close_rcvd.reason

    def ping(self, *, wants_pong=True):
        (self.frames.send_ping if wants_pong else self.frames.send_pong)(b"")
        self._flush()

    def say_goodbye(self):
        if not self.is_closed:
            self.frames.send_close(1001)
            self._flush()
        self.cut()

    def cut(self):
        """End the connection as an exit or a load balancer does."""
        self._writer.close()

    async def __aenter__(self):
        return await self.open()

    async def __aexit__(self, *_):
        self.cut()

    def _flush(self):
        self._writer.write(b"".join(self.frames.data_to_send()))


class Streamer(Poller):
    """It beats every second, leaves a node that is silent for 4 s, and registers if it must."""

    def __init__(self, name, node, *services, serves="", host="10.0.0.1", **others):
        super().__init__(name, node, *services, **others)
        self.serves, self.host = serves, host
        self.socket = None
        self.query = ""
        self.registrations = 0
        self.reconnect_s = 0.0
        self.sent = []
        self.pushes = []

    async def run(self):
        while True:
            with suppress(OSError, TimeoutError):
                async with asyncio.timeout(3):
                    socket = await Socket(self.node, self.query, self.authorization).open()
                if socket.status == 101:
                    await self._use(socket)
            if self.others:
                self.node, self.others = self.others[0], [*self.others[1:], self.node]
            await asyncio.sleep(self.reconnect_s or 0.05)

    async def ready(self):
        """Wait until a primary knows the stream."""
        await until(lambda: self.is_served and (self.registrations or not self.serves))
        await asyncio.sleep(0.5)

    async def _use(self, socket):
        self.socket, self._sent, self._reporting = socket, None, None
        pings = asyncio.create_task(self._ping(socket))
        try:
            while not socket.is_closed:
                if self.serves and self.lease is None:
                    await self._register(socket)
                if not await self._poll(socket):
                    break
            socket.say_goodbye()
        finally:
            pings.cancel()
            socket.cut()

    async def _ping(self, socket):
        for beat in count():
            await asyncio.sleep(1)
            if not socket.is_closed:
                socket.ping(wants_pong=beat % 2 == 0)

    async def _response(self, socket, number):
        while not (
            found := [message for message in socket.messages if message["request"] == number]
        ):
            if socket.is_closed:
                return {"status": 0}
            async with asyncio.timeout(4):
                await socket.read()
        return found[0]

    async def _register(self, socket):
        token = self.lease_token()
        body = {"host": self.host, "port": 1000 + sum(self.name.encode()), "ttl_ms": 15_000}
        path = f"services/default/{self.serves}/instances/{self.name}"
        number = socket.send(method="PUT", path=path, lease=token, body=body)
        if (await self._response(socket, number))["status"] in (200, 201):
            self.lease = {"service": self.serves, "token": token, "host": self.host}
            self.lease["port"] = body["port"]
            self.registrations += 1

    async def _poll(self, socket):
        state = json.loads(json.dumps(self.state()))
        poll = {"id": self.id, **self._difference(state)}
        self._serial += len(poll) > 1
        self._sent = state
        self.sent.append(poll)
        number = socket.send(poll=poll | {"serial": self._serial}, reporting=self._reporting)
        if (response := await self._apply_pushes(socket, number)) is None:
            return True
        if response["status"] != 200:
            self.refusals.append(response)
            return False
        answer = response["body"]
        PolledChanges.model_validate_json(json.dumps(answer), strict=True)
        self.answers.append(answer)
        self._last_node, self._reporting = answer["node"], answer["reporting"]
        if answer["resend"] or answer["lease_lost"]:
            self._sent = None
        while self.is_stuck and not socket.is_closed:
            await socket.read()
        self._apply(answer)
        return not answer["move"]

    async def _apply_pushes(self, socket, number):
        """Return a poll's response, or None a second after its first push."""
        with suppress(TimeoutError):
            async with asyncio.timeout(None) as confirming:
                while (response := await self._response(socket, number))["status"] == 206:
                    socket.messages.remove(response)
                    self.pushes.append(response["body"])
                    self._apply({"items": [], "lease_lost": False} | response["body"])
                    if confirming.when() is None:
                        confirming.reschedule(asyncio.get_running_loop().time() + 1)
                return response
        if not confirming.expired():
            raise TimeoutError
        return None

    def _difference(self, state):
        old = self._sent
        if old is None or old["lease"] != state["lease"]:
            return {"state": state | {"last_node": self._last_node}}
        changes = {"items": state["items"]} if old["items"] != state["items"] else {}
        if old["services"] != state["services"]:
            known = old["services"]["services"]
            changes["services"] = [
                service for service in state["services"]["services"] if service not in known
            ]
        return {"changes": changes} if changes else {}
