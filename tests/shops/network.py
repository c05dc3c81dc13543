"""The network between a shop and qiang's nodes, which a scenario can break."""

import asyncio
import contextlib
import functools
import ssl
from collections.abc import Awaitable, Callable
from urllib.parse import urlsplit


class Network:
    def __init__(self) -> None:
        self.is_down = False
        self.loses_responses = False
        self.loses_settles = False
        self.loses_polls = False
        # Runs once, after qiang has granted a grab and before the shop learns of it.
        self.after_next_grant: Callable[[], Awaitable[None]] | None = None
        # Runs once, after qiang has responded `order_not_found` and before the shop learns of it.
        self.after_next_unknown_order: Callable[[], Awaitable[None]] | None = None
        self._writers: set[asyncio.StreamWriter] = set()

    async def route_to(self, node: str, tls: ssl.SSLContext | None = None) -> str:
        """Returns the URL under which the shop reaches a local node. TLS ends here, so that faults see the requests."""
        connect = functools.partial(self._connect, urlsplit(node).port)
        server = await asyncio.start_server(connect, "127.0.0.1", 0, ssl=tls)
        return f"{'https' if tls else 'http'}://127.0.0.1:{server.sockets[0].getsockname()[1]}"

    def cut(self) -> None:
        self.is_down = True
        for writer in self._writers:
            writer.close()

    async def _connect(self, port: int | None, requests: asyncio.StreamReader, shop: asyncio.StreamWriter) -> None:
        self._writers.add(shop)
        with contextlib.closing(shop), contextlib.suppress(OSError, asyncio.CancelledError):
            if not self.is_down:
                responses, node = await asyncio.open_connection("127.0.0.1", port)
                await asyncio.gather(self._copy(requests, node), self._copy(responses, shop))
        self._writers.remove(shop)

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(65536):
                if self.loses_settles and b"settle" in data:
                    return
                if self.loses_polls and b"/v1/availability/list" in data:
                    return
                if self.after_next_grant and b'"outcome":"granted"' in data:
                    action, self.after_next_grant = self.after_next_grant, None
                    await action()
                if self.after_next_unknown_order and b'"code":"order_not_found"' in data:
                    action, self.after_next_unknown_order = self.after_next_unknown_order, None
                    await action()
                if not (self.loses_responses and writer in self._writers):
                    writer.write(data)
