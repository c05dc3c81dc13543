"""Chooses the node for each attempt. Requests go only to the configured nodes."""

import random
from collections.abc import Sequence
from time import monotonic
from urllib.parse import urlsplit

# How long a node is skipped after a failure, even if it is named as the leader.
AVOID_S = 10.0


class Node:
    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname or "@" in parts.netloc or set("?#") & set(url):
            raise ValueError("a node URL must look like http://host:7400 or https://host:7400")
        self.url = url.rstrip("/")
        default_port = "" if parts.port else ":443" if parts.scheme == "https" else ":80"
        # `host:port`, as in the `qiang-leader` header.
        self.address = parts.netloc.lower() + default_port
        self.avoid_until = 0.0


class Nodes:
    def __init__(self, urls: Sequence[str]) -> None:
        self.all = [Node(url) for url in ([urls] if isinstance(urls, str) else urls)]
        if not self.all:
            raise ValueError("at least one node URL is required")
        self._preferred = self.all[0]

    def pick(self, wanted: Node | None) -> Node:
        """The wanted or the preferred node, unless it failed recently. Otherwise the one with the oldest failure."""
        node = wanted or self._preferred
        return node if node.avoid_until <= monotonic() else min(self.all, key=lambda other: other.avoid_until)

    def pick_any(self) -> Node:
        """A random node that has not failed recently. If all have, the one with the oldest failure."""
        return self.pick(random.choice(self.healthy() or self.all))

    def healthy(self) -> list[Node]:
        now = monotonic()
        return [node for node in self.all if node.avoid_until <= now]

    def served(self, node: Node) -> None:
        """Records a response that does not name the leader."""
        node.avoid_until = 0.0

    def responded(self, node: Node, leader: str) -> None:
        self.served(node)
        self._preferred = next((other for other in self.all if other.address == leader.lower()), node)

    def failed(self, node: Node) -> None:
        node.avoid_until = monotonic() + AVOID_S
