"""What a test case works with."""

import socket
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from ssl import SSLContext
from typing import Any

from adapters import Adapter, Client, unique
from cluster import Cluster, SecureNode
from mock_node import Mock


@dataclass
class Fixture:
    adapter: Adapter
    cluster: Cluster
    secure: SecureNode
    folder: Path
    mocks: list[Mock] = field(default_factory=list)
    sockets: list[socket.socket] = field(default_factory=list)

    async def client(self, *nodes: Mock | str, **options: object) -> Client:
        """A client of the real cluster, or of these nodes. Its long defaults keep a busy machine out of the result."""
        urls = [node if isinstance(node, str) else node.url for node in nodes] or self.cluster.urls
        return await self.adapter.open(urls, **{"timeout_ms": 30_000, "hedge_delay_ms": 10_000, **options})

    async def promotion(self, client: Client, quantity: int = 100, **terms: Any) -> str:
        promotion_id = unique("p")
        await client("create_promotion", promotion_id=promotion_id, quantity=quantity, **terms)
        return promotion_id

    async def mock(self, tls: SSLContext | None = None) -> Mock:
        mock = Mock()
        self.mocks.append(mock)
        await mock.start(tls)
        return mock

    def dead_node(self) -> str:
        """The URL of a port that is bound, but refuses connections."""
        bound = socket.socket()
        self.sockets.append(bound)
        bound.bind(("127.0.0.1", 0))
        return f"http://127.0.0.1:{bound.getsockname()[1]}"


def expect(actual: Any, **expected: object) -> None:
    assert _matches(actual, expected), f"expected {expected} in {actual}"


def _matches(actual: Any, expected: object) -> bool:
    """Further fields are allowed. Each language has its own way to write a time, and a value that is not set."""
    if isinstance(expected, dict):
        return isinstance(actual, dict) and all(_matches(actual.get(name), v) for name, v in expected.items())
    if isinstance(expected, list):
        return len(actual or []) == len(expected) and all(map(_matches, actual or [], expected))
    if isinstance(expected, str) and expected.endswith("Z") and isinstance(actual, str):
        return datetime.fromisoformat(actual) == datetime.fromisoformat(expected)
    return actual in (None, "") if expected is None else bool(actual == expected)
