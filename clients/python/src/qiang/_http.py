"""The connections to the nodes, and the headers of each request."""

import functools
import json
import os
import random
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from ssl import SSLContext
from types import SimpleNamespace

import aiohttp
from yarl import URL

USER_AGENT = "qiang-python/0.12.0"
# Below the node's idle timeout of 10 s.
IDLE_TIMEOUT_S = 5.0
TOKEN = re.compile("[!-~]+")


class HttpError(Exception):
    """A request got no response. Unless `sent` is true, no part of it has left this process."""

    def __init__(self, detail: str, sent: bool) -> None:
        super().__init__(detail)
        self.sent = sent


@dataclass(slots=True)
class Response:
    status: int
    headers: Mapping[str, str]
    # None if the body is not JSON.
    json: object


async def _on_headers_sent(_: aiohttp.ClientSession, context: SimpleNamespace, __: object) -> None:
    """aiohttp repeats a DELETE whose connection broke, which would hide that the first copy may have taken effect."""
    if context.trace_request_ctx.sent:
        raise aiohttp.ClientError("the connection was lost")
    context.trace_request_ctx.sent = True


def _checked(token: str) -> str:
    if not TOKEN.fullmatch(token):
        raise ValueError("the token must be printable ASCII without whitespace")
    return token


@functools.lru_cache(maxsize=1)
def _id_source(_pid: int) -> random.Random:
    """Each process seeds its own. Asking the system for each id would release the GIL, and so switch threads."""
    return random.Random()


def new_headers(token: str, traceparent: str | None = None) -> dict[str, str]:
    headers = {"x-request-id": f"{_id_source(os.getpid()).getrandbits(128):032x}"}
    if traceparent:
        headers["traceparent"] = traceparent
    if token:
        headers["authorization"] = f"Bearer {token}"
    return headers


class Http:
    def __init__(self, token: str | Callable[[], str] | None, ssl: SSLContext | None) -> None:
        self.closed = False
        self._token = _checked(token) if isinstance(token, str) else token or ""
        self._ssl = ssl
        # Tracing is slow, so only DELETE uses the second session. aiohttp may repeat a GET, but no POST or PATCH.
        self._sessions: tuple[aiohttp.ClientSession, ...] = ()

    def token(self) -> str:
        """The current token, or an empty string. Raises HttpError if the callback fails."""
        try:
            return _checked(self._token()) if callable(self._token) else self._token
        except Exception as error:
            raise HttpError(f"the token callback failed: {error!r}", False) from error

    async def fetch(self, method: str, url: str, headers: dict[str, str], body: str | None = None) -> Response:
        if self.closed:
            raise HttpError("the client is closed", False)
        progress = SimpleNamespace(sent=False)
        self._sessions = plain, traced = self._sessions or self._new_sessions()
        session = traced if method == "DELETE" else plain
        target = URL(url, encoded=True)
        try:
            async with session.request(
                method, target, data=body, headers=headers, allow_redirects=False, trace_request_ctx=progress
            ) as response:
                return Response(response.status, response.headers, _parse_json(await response.read()))
        # Not only ClientError: aiohttp 3.11 tries to reconnect through a closed session, and raises AttributeError.
        except Exception as error:
            detail = "the client is closed" if self.closed else f"{type(error).__name__}: {error}"
            raise HttpError(detail, progress.sent or not isinstance(error, aiohttp.ClientConnectorError)) from error

    async def close(self) -> None:
        self.closed = True
        for session in self._sessions:
            await session.close()

    def _new_sessions(self) -> tuple[aiohttp.ClientSession, aiohttp.ClientSession]:
        tracing = aiohttp.TraceConfig()
        tracing.on_request_headers_sent.append(_on_headers_sent)
        new_session = functools.partial(
            aiohttp.ClientSession,
            # Reads and batches have their own limits, so that neither waits for the other.
            connector=aiohttp.TCPConnector(limit=0, keepalive_timeout=IDLE_TIMEOUT_S, ssl=self._ssl or True),
            headers={"user-agent": USER_AGENT},
            timeout=aiohttp.ClientTimeout(),
            cookie_jar=aiohttp.CookieJar(),
        )
        return new_session(), new_session(trace_configs=[tracing])


def _parse_json(content: bytes) -> object:
    try:
        return json.loads(content.decode())
    except ValueError:
        return None
