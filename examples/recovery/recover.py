"""Compares a shop's paid sale lines with qiang's, and can reserve and confirm those that qiang has lost.

It never cancels or refunds, and is safe to run again. See docs/operations/recover-orders.md.
"""

import argparse
import csv
import os
import ssl
import sys
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from qiang import ApiError, Client, Line, Order, QiangError


@dataclass
class Paid:
    pin: str
    ip: str
    channel: str
    keys: dict[str, str]
    lines: list[Line] = field(default_factory=list)


def read_orders(path: str) -> dict[str, Paid]:
    orders: dict[str, Paid] = {}
    with open(path, newline="", encoding="utf-8-sig") as file:
        for row in csv.DictReader(file, restkey="", restval=""):
            keys = {
                name.removeprefix("key:"): value for name, value in row.items() if name.startswith("key:") and value
            }
            paid = orders.setdefault(row["order_id"], Paid(row["pin"], row["ip"], row["channel"], keys))
            total = int(row["total_cents"]) if row["total_cents"] else None
            paid.lines.append(Line(row["promotion_id"], int(row["quantity"]), total, row["currency"] or None))
    return orders


def agrees(paid: Paid, order: Order) -> bool:
    """Whether qiang has the same units and the same money for each promotion."""
    difference: Counter[tuple[str, str | None]] = Counter()
    for line in paid.lines:
        difference[line.promotion_id, "units"] += line.quantity
        difference[line.promotion_id, line.currency] += line.total_cents or 0
    for item in order.items:
        price = item.price_cents or 0
        surcharge = sum(units.quantity * ((units.price_cents or 0) - price) for units in item.added)
        difference[item.promotion_id, "units"] -= item.quantity
        difference[item.promotion_id, item.currency] -= item.quantity * price + surcharge
    return not any(difference.values())


def repair(qiang: Client, order_id: str, paid: Paid) -> str:
    try:
        code = qiang.confirm(order_id, items=paid.lines).code
        if code in ("order_not_found", "not_held", "price_changed", "order_returned"):
            reserved = qiang.reserve(
                order_id=order_id, pin=paid.pin, ip=paid.ip, channel=paid.channel, items=paid.lines, keys=paid.keys
            )
            code = reserved.code or qiang.confirm(order_id, items=paid.lines).code
    except ApiError as error:
        code = error.code
    return f"refused: {code}" if code else "repaired"


def compare(qiang: Client, orders: dict[str, Paid], repairs: bool) -> Iterator[tuple[str, str]]:
    """Yields each order that differs, with a finding."""
    sales = {line.promotion_id for paid in orders.values() for line in paid.lines}
    existing = sales & {promotion.promotion_id for promotion in qiang.list_promotions()}
    known = {order.order_id: order for sale in existing for order in qiang.list_orders(promotion_id=sale)}
    confirmed = {order_id for order_id, order in known.items() if order.state == "confirmed"}
    for order_id in sorted(confirmed - orders.keys()):
        yield order_id, "paid only in qiang"
    # Known orders go first, because they may release units that the lost ones need.
    for order_id in sorted(orders, key=lambda order_id: order_id not in known):
        if order_id not in confirmed:
            yield order_id, repair(qiang, order_id, orders[order_id]) if repairs else "paid only in the shop"
        elif not agrees(orders[order_id], known[order_id]):
            yield order_id, "paid with other lines"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, epilog="QIANG_TOKEN and QIANG_CA name a token and a CA file.")
    parser.add_argument("url", help="a node, such as http://127.0.0.1:7400")
    parser.add_argument("file", help="the shop's paid sale lines, as CSV")
    parser.add_argument("--repair", action="store_true", help="reserve and confirm the orders that qiang lacks")
    arguments, left = parser.parse_args(), 0
    try:
        orders, tls = read_orders(arguments.file), ssl.create_default_context(cafile=os.environ.get("QIANG_CA"))
        with Client([arguments.url], token=os.environ.get("QIANG_TOKEN"), ssl=tls) as qiang:
            for order_id, finding in compare(qiang, orders, arguments.repair):
                print(f"{order_id}: {finding}")
                left += finding != "repaired"
    except KeyError as column:
        parser.error(f"the file has no column {column}")
    except (OSError, ValueError, QiangError) as error:
        parser.error(str(error))
    print(f"Orders that differ: {left}")
    return 1 if left else 0


if __name__ == "__main__":
    sys.exit(main())
