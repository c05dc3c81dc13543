#!/usr/bin/env python3
"""Compares a shop's paid sale lines with qiang's, and can reserve and confirm those that qiang has lost.

It never cancels or refunds, and is safe to run again. See docs/operations/restore.md.
"""

# It uses only the standard library, because it must run in an emergency, on a machine with nothing else installed.

import argparse
import csv
import json
import os
import ssl
import sys
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

Json = dict[str, Any]

# A node responds within its request timeout, which is 5 s by default.
RESPONSE_TIMEOUT_S = 10
# Long enough for a failover, and for some dead nodes in the list.
RETRY_FOR_S = 60
RETRY_PAUSE_S = 0.2

ROLES = "the roles checkout and support, or the role admin to repair a restored cluster before its take-over"


class ClusterError(Exception):
    """The cluster cannot be reached, or does not accept the token."""


class Cluster:
    """Sends each request until a node has decided it. Every request of this script is idempotent."""

    def __init__(self, servers: str, token: str | None, authority: str | None) -> None:
        tls = ssl.create_default_context(cafile=authority)
        self._nodes = [self._connection(server.strip().rstrip("/"), tls) for server in servers.split(",")]
        # A restored cluster admits only such requests before its take-over. Any other ignores the header.
        self._headers = {"Content-Type": "application/json", "Qiang-Recovery": "true"}
        if token:
            self._headers["Authorization"] = f"Bearer {token}"

    @staticmethod
    def _connection(server: str, tls: ssl.SSLContext) -> HTTPConnection:
        if server.startswith("https://"):
            return HTTPSConnection(server.removeprefix("https://"), timeout=RESPONSE_TIMEOUT_S, context=tls)
        return HTTPConnection(server.removeprefix("http://"), timeout=RESPONSE_TIMEOUT_S)

    def call(self, path: str, body: Json | None = None, method: str = "POST") -> Json:
        """Returns the response. That of a refusal has a `code`."""
        deadline = time.monotonic() + RETRY_FOR_S
        while True:
            node = self._nodes[0]
            try:
                node.request(method if body else "GET", path, json.dumps(body) if body else None, self._headers)
                response = node.getresponse()
                reply: Json = json.loads(response.read())
                why = f"{reply.get('code')}: {reply.get('detail')}"
                if response.status in (401, 403):
                    raise ClusterError(f"{why}. QIANG_TOKEN needs {ROLES}")
                if response.status < 500 and reply.get("code") != "overloaded":
                    return reply
            except ssl.SSLCertVerificationError as error:
                raise ClusterError(f"{node.host}: {error}. QIANG_CA can name your CA's file") from error
            except (OSError, HTTPException, json.JSONDecodeError) as error:
                why = str(error)
            if time.monotonic() > deadline:
                raise ClusterError(f"no node has served the request. The last was {node.host}:{node.port}: {why}")
            node.close()
            self._nodes.append(self._nodes.pop(0))
            time.sleep(RETRY_PAUSE_S)

    def orders_of(self, promotion_id: str) -> Iterator[Json]:
        """The orders of a promotion, some of them twice after a failover. An unknown promotion has none."""
        after: Json = {}
        while True:
            page = self.call(f"/v1/orders?{urlencode({'promotion_id': promotion_id, 'limit': 1000} | after)}")
            code = page.get("code")
            if code == "orders_moved":
                after = {}
                continue
            if code not in (None, "promotion_not_found"):
                raise ClusterError(f"cannot list the orders of {promotion_id}: {code}: {page.get('detail')}")
            yield from page.get("orders", ())
            if not page.get("next"):
                return
            after = {"after": page["next"]}


@dataclass
class Paid:
    pin: str
    ip: str
    channel: str
    keys: dict[str, str]
    lines: list[Json] = field(default_factory=list)


def read_token() -> str | None:
    """As for the qiang command, @FILE stands for the first token in that file."""
    token = os.environ.get("QIANG_TOKEN")
    if not token or not token.startswith("@"):
        return token
    lines = [line.strip() for line in Path(token[1:]).read_text(encoding="utf-8-sig").splitlines()]
    tokens = [line for line in lines if line and not line.startswith("#")]
    if not tokens:
        raise ValueError(f"{token[1:]} has no token")
    return tokens[0]


def read_orders(path: str) -> dict[str, Paid]:
    orders: dict[str, Paid] = {}
    with open(path, newline="", encoding="utf-8-sig") as file:
        for row in csv.DictReader(file, restkey="", restval=""):
            keys = {
                name.removeprefix("key:"): value for name, value in row.items() if name.startswith("key:") and value
            }
            paid = orders.setdefault(row["order_id"], Paid(row["pin"], row["ip"], row["channel"], keys))
            line: Json = {"promotion_id": row["promotion_id"], "quantity": int(row["quantity"])}
            if row["total_cents"]:
                line["total_cents"] = int(row["total_cents"])
            if row["currency"]:
                line["currency"] = row["currency"]
            paid.lines.append(line)
    return orders


def agrees(paid: Paid, order: Json) -> bool:
    """Whether qiang has the same units and the same money for each promotion."""
    difference: Counter[tuple[str, str | None]] = Counter()
    for line in paid.lines:
        difference[line["promotion_id"], "units"] += line["quantity"]
        difference[line["promotion_id"], line.get("currency")] += line.get("total_cents", 0)
    for item in order["items"]:
        price = item.get("price_cents") or 0
        added = item.get("added") or ()
        surcharge = sum(units["quantity"] * ((units.get("price_cents") or 0) - price) for units in added)
        difference[item["promotion_id"], "units"] -= item["quantity"]
        difference[item["promotion_id"], item.get("currency")] -= item["quantity"] * price + surcharge
    return not any(difference.values())


def repair(qiang: Cluster, order_id: str, paid: Paid) -> str:
    path = f"/v1/orders/{quote(order_id, safe='')}"
    confirm = (f"{path}/confirm", {"items": paid.lines})
    grab: Json = {"order_id": order_id, "pin": paid.pin, "ip": paid.ip, "channel": paid.channel}
    grab |= {"items": paid.lines, "replace": True, "revision": time.time_ns() // 1000}
    if paid.keys:
        # A confirm cannot name the keys that paid. If this grab is refused, the order keeps those that it has.
        grab["keys"] = paid.keys
        qiang.call("/v1/grabs", grab)
    code = qiang.call(*confirm).get("code")
    if code in ("order_not_found", "not_held", "price_changed", "order_returned"):
        code = qiang.call("/v1/grabs", grab).get("code") or qiang.call(*confirm).get("code")
    if code == "order_waiting":
        code = keep_place(qiang, path, paid)
    return f"refused: {code}" if code else "repaired"


def keep_place(qiang: Cluster, path: str, paid: Paid) -> str:
    """Moves a paid order that still waits ahead of the unpaid ones. Returns why it has no units yet."""
    for line in paid.lines:
        # The list of a sale that has ended is dismissed instead of served.
        if qiang.call(f"/v1/promotions/{quote(line['promotion_id'], safe='')}").get("state") == "ended":
            return "ended"

    # An entry of a pending draw refuses this, and keeps its rank.
    qiang.call(path, {"position": 1}, "PATCH")
    return "order_waiting"


def compare(qiang: Cluster, orders: dict[str, Paid], repairs: bool) -> Iterator[tuple[str, str]]:
    """Yields each order that differs, with a finding."""
    sales = {line["promotion_id"] for paid in orders.values() for line in paid.lines}
    known = {order["order_id"]: order for sale in sales for order in qiang.orders_of(sale)}
    confirmed = {order_id for order_id, order in known.items() if order["state"] == "confirmed"}
    for order_id in sorted(confirmed - orders.keys()):
        yield order_id, "paid only in qiang"
    # Known orders go first, because they may release units that the lost ones need.
    for order_id in sorted(orders, key=lambda order_id: order_id not in known):
        if order_id not in confirmed:
            yield order_id, repair(qiang, order_id, orders[order_id]) if repairs else "paid only in the shop"
        elif not agrees(orders[order_id], known[order_id]):
            yield order_id, "paid with other lines"


def main() -> int:
    epilog = "It reads QIANG_SERVER, QIANG_TOKEN and QIANG_CA as the qiang command does."
    parser = argparse.ArgumentParser(description=__doc__, epilog=epilog)
    parser.add_argument("url", nargs="?", help="the nodes, instead of QIANG_SERVER")
    parser.add_argument("file", help="the shop's paid sale lines, as CSV")
    parser.add_argument("--repair", action="store_true", help="reserve and confirm the orders that qiang lacks")
    arguments, left = parser.parse_intermixed_args(), 0
    servers = arguments.url or os.environ.get("QIANG_SERVER") or "127.0.0.1:7400"
    try:
        orders = read_orders(arguments.file)
        qiang = Cluster(servers, read_token(), os.environ.get("QIANG_CA") or None)
        for order_id, finding in compare(qiang, orders, arguments.repair):
            print(f"{order_id}: {finding}")
            left += finding != "repaired"
    except KeyError as column:
        parser.error(f"the file has no column {column}")
    except (OSError, ValueError, HTTPException, ClusterError) as error:
        parser.error(str(error))
    print(f"Orders that differ: {left}")
    return 1 if left else 0


if __name__ == "__main__":
    sys.exit(main())
