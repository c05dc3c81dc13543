"""A node whose responses the test chooses, for what a real node does rarely or not yet."""

import asyncio
import contextlib
import json
import time
from collections.abc import Callable
from ssl import SSLContext
from urllib.parse import parse_qs, urlsplit

from adapters import Json

TIME = "2094-06-18T00:20:00.000Z"


def problem(status: int, code: str, **fields: object) -> Json:
    return {
        "type": f"urn:problem-type:qiang:{code}",
        "status": status,
        "code": code,
        "detail": "from the mock",
        **fields,
    }


def success(request: Json) -> Json:
    """The result of one request of a batch."""
    ((kind, body),) = request.items()
    result = {"status": 200, "order_id": body["order_id"]}
    if kind == "grab":
        items = [item | {"remaining": 7} for item in body["items"]]
        return result | {"outcome": "granted", "replayed": False, "pay_by": TIME, "items": items}
    return result | {"state": "confirmed" if kind == "confirm" else "returned", "items": []}


class Request:
    def __init__(self, head: list[str], body: bytes, writer: asyncio.StreamWriter) -> None:
        self.method, target, _ = head[0].split(" ")
        self.path = urlsplit(target).path
        self.query = {name: ",".join(values) for name, values in parse_qs(urlsplit(target).query).items()}
        self.headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in head[1:])}
        self.body = body
        self.received_at = time.monotonic()
        self._writer = writer

    @property
    def batch(self) -> list[Json]:
        assert self.path == "/v1/batch", self.path
        requests: list[Json] = json.loads(self.body)["requests"]
        return requests

    def respond(self, status: int, body: Json | str, **headers: str) -> None:
        content = (body if isinstance(body, str) else json.dumps(body, separators=(",", ":"))).encode()
        lines = [f"HTTP/1.1 {status} Mock", f"content-length: {len(content)}"]
        lines += [f"{name.replace('_', '-')}: {value}" for name, value in headers.items()]
        self._writer.write("\r\n".join([*lines, "", ""]).encode() + content)

    def reject(self, status: int, code: str, **headers: str) -> None:
        self.respond(status, problem(status, code), **headers)

    def reject_as_gateway(self, status: int, code: str) -> None:
        """Like a node's error, except for its type."""
        self.respond(status, problem(status, code) | {"type": "about:blank"})

    def results(self, *results: Json) -> None:
        self.respond(200, {"results": results})

    def succeed(self, **headers: str) -> None:
        self.respond(200, {"results": [success(request) for request in self.batch]}, **headers)

    def write(self, raw: bytes) -> None:
        self._writer.write(raw)

    def drop(self) -> None:
        self._writer.close()


class Mock:
    def __init__(self) -> None:
        self.address = ""
        self.url = ""
        self.requests: list[Request] = []
        # If set, it handles each request. Otherwise the test takes them with `next`.
        self.handler: Callable[[Request], None] | None = None
        # The status of /readyz. With None, the node is frozen.
        self.ready: int | None = 200
        # What a node that is not ready reports. With None, the response has no body, like that of a gateway.
        self.outage: bool | None = None
        self.health_checks: asyncio.Queue[Request] = asyncio.Queue()
        self._unhandled: asyncio.Queue[Request] = asyncio.Queue()
        self._writers: list[asyncio.StreamWriter] = []

    async def start(self, tls: SSLContext | None) -> None:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0, ssl=tls)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        self.url = f"{'https' if tls else 'http'}://{self.address}"

    def stop(self) -> None:
        """Ends all calls. The port stays bound, so that a late retry cannot reach another test."""
        self.handler = lambda request: request.reject(409, "test_finished")
        for writer in self._writers:
            writer.close()

    @property
    def connections(self) -> int:
        return len(self._writers)

    async def next(self) -> Request:
        return await self._unhandled.get()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.append(writer)
        with contextlib.closing(writer), contextlib.suppress(EOFError, OSError, asyncio.CancelledError):
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")
                lengths = [line.split(":")[1] for line in head if line.lower().startswith("content-length:")]
                request = Request(head, await reader.readexactly(int(lengths[0]) if lengths else 0), writer)
                if request.path != "/readyz":
                    self.requests.append(request)
                    (self.handler or self._unhandled.put_nowait)(request)
                elif self.ready:
                    request.respond(self.ready, "" if self.outage is None else {"outage": self.outage})
                    self.health_checks.put_nowait(request)
