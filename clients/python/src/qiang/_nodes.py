"""Chooses the node for each attempt. Requests go only to the configured nodes."""

import math
import random
from collections.abc import Sequence
from time import monotonic
from urllib.parse import urlsplit

# A failed node is skipped for at least this long, even if it is named as the leader. Then a probe must find it ready.
AVOID_S = 10.0
# A node is near if its latency is at most this factor of the lowest one, plus the margin.
NEAR_FACTOR = 1.5
NEAR_MARGIN_S = 0.001
# One response raises a node's latency by at most this factor, so that a pause of the client does not count.
LATENCY_RISE_MAX = 1.1
# To measure the nodes, the first few reads for each node, and then one read in this many, go to all nodes in turn.
FIRST_SAMPLES = 3
SAMPLE_EVERY = 16


class Node:
    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname or "@" in parts.netloc or set("?#") & set(url):
            raise ValueError("a node URL must look like http://host:7400 or https://host:7400")
        self.url = url.rstrip("/")
        default_port = "" if parts.port else ":443" if parts.scheme == "https" else ":80"
        # `host:port`, as in the `qiang-leader` header.
        self.address = parts.netloc.lower() + default_port
        # Zero unless the node has failed. Then it is the time of its next probe.
        self.avoid_until = 0.0
        self.latency_s = math.inf


class Nodes:
    def __init__(self, urls: Sequence[str]) -> None:
        self.all = [Node(url) for url in ([urls] if isinstance(urls, str) else urls)]
        if not self.all:
            raise ValueError("at least one node URL is required")
        self._preferred = self.all[0]
        self._reads = 0
        self._turn = random.randrange(len(self.all))

    def pick(self, wanted: Node | None) -> Node:
        """The wanted or the preferred node, unless it has failed. Otherwise the one with the oldest failure."""
        node = wanted or self._preferred
        return min(self.all, key=lambda other: other.avoid_until) if node.avoid_until else node

    def pick_near(self) -> Node:
        """Mostly a random near node. If all nodes have failed, the one with the oldest failure."""
        healthy = self.healthy() or [self.pick(None)]
        self._reads += 1
        if self._reads <= FIRST_SAMPLES * len(self.all) or self._reads % SAMPLE_EVERY == 0:
            self._turn += 1
            return healthy[self._turn % len(healthy)]
        limit_s = min([node.latency_s for node in healthy]) * NEAR_FACTOR + NEAR_MARGIN_S
        return random.choice([node for node in healthy if node.latency_s <= limit_s])

    def healthy(self) -> list[Node]:
        return [node for node in self.all if not node.avoid_until]

    def take_due(self, interval_s: float) -> list[Node]:
        """The failed nodes whose probe is due. Their next one is due after the interval."""
        now = monotonic()
        due = [node for node in self.all if 0 < node.avoid_until <= now]
        for node in due:
            node.avoid_until = now + interval_s
        return due

    def recovered(self, node: Node) -> None:
        node.avoid_until = 0.0

    def served(self, node: Node, duration_s: float) -> None:
        """Records a response from the node's own replica."""
        node.avoid_until = 0.0
        # A coarse clock may have measured 0, which could never rise.
        node.latency_s = min(duration_s, max(node.latency_s, NEAR_MARGIN_S) * LATENCY_RISE_MAX)

    def responded(self, node: Node, leader: str) -> None:
        node.avoid_until = 0.0
        self._preferred = next((other for other in self.all if other.address == leader.lower()), node)

    def failed(self, node: Node) -> None:
        node.avoid_until = monotonic() + AVOID_S
