"""A shop that reaches the nodes from outside their containers, and a sale that runs through all faults."""

import http.client
import json
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from podman import wait_until

REQUEST_TIMEOUT_S = 5
PAUSE_BETWEEN_GRABS_S = 0.1
DAY_MS = 86_400_000


def request(address: str, path: str, token: str = "", body: object = None) -> tuple[int, Any]:
    """Sends one request to host:port, as a POST if it has a body. Returns the status and the JSON."""
    connection = http.client.HTTPConnection(address, timeout=REQUEST_TIMEOUT_S)
    headers = {"Content-Type": "application/json", **({"Authorization": f"Bearer {token}"} if token else {})}
    try:
        connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, headers)
        response = connection.getresponse()
        is_json = "json" in response.getheader("Content-Type", "")
        return response.status, json.load(response) if is_json else None
    finally:
        connection.close()


@dataclass
class Shop:
    token: str
    # Returns each node's current host:port.
    addresses: Callable[[], list[str]]
    failures: int = 0

    def call(self, path: str, body: object = None) -> tuple[int, Any]:
        """Tries one node after the other, until one has decided the request."""

        def attempt() -> tuple[int, Any]:
            addresses = self.addresses()
            try:
                status, reply = request(addresses[self.failures % len(addresses)], path, self.token, body)
                assert status < 429, reply
            except Exception:
                self.failures += 1
                raise
            return status, reply

        return wait_until(f"a node responds to {path}", attempt)

    def expect(self, path: str, body: object = None) -> Any:
        status, reply = self.call(path, body)
        assert status < 300, f"{path}: {reply}"
        return reply

    def create(self, quantity: int) -> None:
        self.expect("/v1/promotions", {"promotion_id": "tea", "quantity": quantity, "payment_timeout_ms": DAY_MS})

    def grab(self, order: str) -> str:
        """Returns `granted`, or the code of the refusal."""
        items = [{"promotion_id": "tea", "quantity": 1}]
        body = {"order_id": order, "pin": order, "ip": "203.0.113.9", "channel": "app", "items": items}
        status, reply = self.call("/v1/grabs", body)
        return "granted" if status == 200 else str(reply["code"])

    def wait_for_all_nodes(self) -> str:
        """Waits until exactly these nodes are the cluster's ready voters. Returns the cluster's id."""

        def cluster_id() -> str:
            addresses = self.addresses()
            for address in addresses:
                assert request(address, "/readyz")[0] == 200, f"{address} is not ready"
            status, cluster = request(addresses[0], "/v1/cluster", self.token)
            assert status == 200, cluster
            states = [(node["state"], node["voter"]) for node in cluster["nodes"]]
            assert states == [("ready", True)] * len(addresses), cluster["nodes"]
            return str(cluster["cluster_id"])

        return wait_until("all nodes are ready voters", cluster_id)


class Sale:
    """Grabs in the background while it is entered. Every grab must be granted in the end."""

    def __init__(self, shop: Shop) -> None:
        self.shop = shop
        self.cluster_id = shop.wait_for_all_nodes()
        self.orders: list[str] = []
        self.is_over = threading.Event()

    def __enter__(self) -> "Sale":
        self.shop.create(1_000_000)
        self.buyer = ThreadPoolExecutor().submit(self._buy)
        self.survived("its start")
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        self.is_over.set()
        if not failure:
            self.buyer.result()
            self._audit()

    def _buy(self) -> None:
        while not self.is_over.wait(PAUSE_BETWEEN_GRABS_S):
            order = f"order-{len(self.orders)}"
            outcome = self.shop.grab(order)
            assert outcome == "granted", f"{order}: {outcome}"
            self.orders.append(order)

    def _audit(self) -> None:
        for order in self.orders:
            self.shop.expect(f"/v1/orders/{order}")
        held = self.shop.expect("/v1/promotions/tea")["held"]
        assert held == len(self.orders), f"{len(self.orders)} grabs were granted, but {held} units are held"

    def survived(self, fault: str) -> None:
        """Checks that the same cluster is complete again, and that it sells."""
        assert self.shop.wait_for_all_nodes() == self.cluster_id, f"a new cluster was founded after: {fault}"
        before = len(self.orders)
        wait_until(f"the sale continues after: {fault}", lambda: self.buyer.done() or len(self.orders) > before)
        if self.buyer.done():
            self.buyer.result()
        print(f"ok: {fault}")
