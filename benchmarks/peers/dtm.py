"""DTM with PostgreSQL, both as durable as by default, and a client of its HTTP API.

The client and the participant are bare sockets, so that Python does not limit DTM's rate.
"""

import asyncio
import json
import shutil
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from benchmarks.harness.contender import HOST, Place, free_port, running
from benchmarks.harness.load import LoadError

NAME = "DTM 1.19 with PostgreSQL"
_BUILT = Path(__file__).resolve().parents[2] / ".bench" / "dtm"
_MODULE = "github.com/dtm-labs/dtm"
_POSTGRESQL = (
    'initdb -A trust -U dtm -E UTF8 --locale=C --no-sync data && exec postgres -D data -k "" -p $0'
)
_OK = b'HTTP/1.1 200 OK\r\ncontent-length: 24\r\n\r\n{"dtm_result":"SUCCESS"}'
_Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def absent() -> str | None:
    """Build DTM on first use; return what is missing, if anything."""
    if not (_postgresql() and shutil.which("go")):
        return "it needs Go and PostgreSQL: apt-get install golang postgresql"
    if not (_BUILT / "schema.sql").exists():
        shutil.copytree(Path(__file__).with_name("dtm_server"), _BUILT, dirs_exist_ok=True)
        try:
            _go("build", "-mod=mod", "-o", "dtm", ".")
            source = Path(_go("list", "-m", "-f", "{{.Dir}}", _MODULE))
        except subprocess.CalledProcessError as error:
            return f"it does not build: {error.stderr[-300:]}"
        shutil.copyfile(source / "sqls" / "dtmsvr.storage.postgres.sql", _BUILT / "schema.sql")
    return None


def _go(*arguments: str) -> str:
    done = subprocess.run(
        ["go", *arguments], cwd=_BUILT, check=True, capture_output=True, text=True
    )
    return done.stdout.strip()


def _postgresql() -> Path | None:
    return max(Path("/usr/lib/postgresql").glob("*/bin"), default=None)


async def _read(reader: asyncio.StreamReader) -> bytes:
    """Return the body of the next HTTP message."""
    head = (await reader.readuntil(b"\r\n\r\n")).lower()
    length = head.partition(b"content-length:")[2].partition(b"\r")[0]
    return await reader.readexactly(int(length or 0))


@asynccontextmanager
async def serving(
    place: Place, steps: Sequence[str], payload: object, on_step: Callable[[], object]
) -> AsyncIterator[Callable[[str], Awaitable[None]]]:
    """Run DTM and its database on the server's cores; yield a function that runs a saga."""
    database_port, port, steps_port = free_port(), free_port(), free_port()
    idle: list[_Stream] = []

    async def participate(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while True:
                await _read(reader)
                on_step()
                writer.write(_OK)
        except asyncio.IncompleteReadError, ConnectionError:
            writer.close()

    urls = [f"http://{HOST}:{steps_port}/{step}" for step in steps]
    request = {
        "trans_type": "saga",
        "wait_result": True,
        "request_timeout": 60,
        "steps": [{"action": url, "compensate": f"{url}/undo"} for url in urls],
        "payloads": [json.dumps(payload)] * len(urls),
    }

    async def saga(saga_id: str) -> None:
        reader, writer = stream = idle.pop() if idle else await asyncio.open_connection(HOST, port)
        body = json.dumps({"gid": saga_id, **request}).encode()
        writer.write(
            b"POST /api/dtmsvr/submit HTTP/1.1\r\nhost: dtm\r\ncontent-type: application/json\r\n"
            b"content-length: %d\r\n\r\n%s" % (len(body), body)
        )
        if b"SUCCESS" not in (answer := await _read(reader)):
            raise LoadError(f"DTM answered {answer[:300]!r}")
        idle.append(stream)

    async def create_tables() -> None:
        psql = [f"{_postgresql()}/psql", "-h", HOST, "-p", str(database_port), "-U", "dtm"]
        psql += ["-f", str(_BUILT / "schema.sql"), "postgres"]
        if (done := subprocess.run(psql, capture_output=True, text=True)).returncode:
            raise LoadError(done.stderr)

    async def connect() -> None:
        idle.append(await asyncio.open_connection(HOST, port))

    store = {"Driver": "postgres", "Host": HOST, "Port": database_port, "User": "dtm"}
    store |= {"Password": "none", "Db": "postgres", "MaxOpenConns": 32, "MaxIdleConns": 32}
    settings = {"Store": store, "HttpPort": port, "LogLevel": "error"}
    # PostgreSQL refuses to run as root, which the namespace has made this process.
    as_nobody = ["unshare", "--map-user=65534", "--map-group=65534"]
    database = [
        *as_nobody,
        "sh",
        "-c",
        f"PATH={_postgresql()}:$PATH; {_POSTGRESQL}",
        str(database_port),
    ]
    async with running(database, place.member(0)) as postgresql:
        await postgresql.until_serving(create_tables, within_s=180)
        argv, files = [str(_BUILT / "dtm"), "-c", "dtm.yml"], {"dtm.yml": json.dumps(settings)}
        participant = await asyncio.start_server(participate, HOST, steps_port, backlog=1024)
        async with running(argv, place.member(1), files=files) as server:
            await server.until_serving(connect)
            try:
                yield saga
            finally:
                participant.close()
                for _, writer in idle:
                    writer.close()
