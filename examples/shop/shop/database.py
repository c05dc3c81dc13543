"""The shop's own data in SQLite: the real stock, the orders with their payments, and the position in the change feed.

Invariant: each method is one transaction, and calling it again changes nothing.
"""

import sqlite3
from collections.abc import Collection
from datetime import UTC, datetime, timedelta
from typing import Literal, TypedDict, cast

from qiang import Change, FeedPosition

from .cart import Line
from .catalogue import PRODUCTS

# How long an order without sale goods waits for its payment. qiang sets the deadline of all other orders.
ORDINARY_PAY_WITHIN = timedelta(minutes=15)

SCHEMA = """
CREATE TABLE IF NOT EXISTS stock (sku TEXT PRIMARY KEY, units INTEGER NOT NULL CHECK (units >= 0));
CREATE TABLE IF NOT EXISTS feed (id INTEGER PRIMARY KEY, cursor TEXT NOT NULL, history TEXT);
INSERT OR IGNORE INTO feed VALUES (1, '0', NULL);
CREATE TABLE IF NOT EXISTS orders (
    order_id TEXT PRIMARY KEY,
    buyer TEXT,
    state TEXT NOT NULL,
    payment TEXT NOT NULL DEFAULT 'none',
    is_ordinary INTEGER NOT NULL DEFAULT FALSE,
    total_cents INTEGER,
    pay_by TEXT,
    reason TEXT
);
CREATE TABLE IF NOT EXISTS lines (
    order_id TEXT NOT NULL,
    sku TEXT NOT NULL,
    quantity INTEGER NOT NULL,
    price_cents INTEGER NOT NULL,
    promotion_id TEXT,
    PRIMARY KEY (order_id, sku)
);
CREATE INDEX IF NOT EXISTS ordinary_open ON orders (order_id) WHERE is_ordinary AND state = 'held';
CREATE INDEX IF NOT EXISTS orders_by_buyer ON orders (buyer);
CREATE INDEX IF NOT EXISTS outbox ON orders (order_id) WHERE payment = 'paid' AND state != 'confirmed';
"""


class Order(TypedDict):
    order_id: str
    buyer: str | None
    state: Literal["held", "confirmed", "returned"]
    payment: Literal["none", "paid", "refunded"]
    # The order has no sale goods, so qiang does not know it.
    is_ordinary: int
    total_cents: int | None
    pay_by: str | None
    reason: str | None


class Database:
    def __init__(self, path: str) -> None:
        self._sql = sqlite3.connect(path)
        self._sql.row_factory = sqlite3.Row
        self._sql.executescript(SCHEMA)

    def fill_warehouse(self, units: int) -> None:
        """Stocks the products that the database does not know yet."""
        with self._sql:
            self._sql.executemany("INSERT OR IGNORE INTO stock VALUES (?, ?)", [(sku, units) for sku in PRODUCTS])

    def order(self, order_id: str) -> Order | None:
        return _order(self._sql.execute("SELECT * FROM orders WHERE order_id = ?", (order_id,)))

    def latest_order(self, buyer: str) -> Order | None:
        return _order(self._sql.execute("SELECT * FROM orders WHERE buyer = ? ORDER BY rowid DESC LIMIT 1", (buyer,)))

    def deduct_stock_and_create_order(
        self, order_id: str, buyer: str, cart: list[Line], pay_by: datetime | None
    ) -> list[Line]:
        """Returns the lines that the warehouse lacks, and then changes nothing. `pay_by` comes from a grab."""
        with self._sql:
            if self.order(order_id):
                return []
            stock = dict(self._sql.execute("SELECT sku, units FROM stock").fetchall())
            if missing := [line for line in cart if stock[line.sku] < line.quantity]:
                return missing
            total_cents = sum(line.quantity * line.price_cents for line in cart)
            deadline = pay_by or datetime.now(UTC) + ORDINARY_PAY_WITHIN
            self._sql.execute(
                "INSERT INTO orders (order_id, buyer, state, is_ordinary, total_cents, pay_by)"
                " VALUES (?, ?, 'held', ?, ?, ?)",
                (order_id, buyer, pay_by is None, total_cents, deadline.isoformat()),
            )
            for line in cart:
                self._sql.execute("UPDATE stock SET units = units - ? WHERE sku = ?", (line.quantity, line.sku))
                row = (order_id, line.sku, line.quantity, line.price_cents, line.promotion_id)
                self._sql.execute("INSERT INTO lines VALUES (?, ?, ?, ?, ?)", row)
            return []

    def cancel_ordinary_order(self, order_id: str) -> bool:
        """Closes an unpaid order without sale goods. Returns False if qiang has the order."""
        with self._sql:
            order = self.order(order_id)
            if not (order and order["is_ordinary"]):
                return False
            if order["payment"] == "none":
                self._return_order(order_id, "user")
            return True

    def settle_ordinary_orders(self) -> None:
        """Confirms and expires the orders without sale goods, as qiang does for the others."""
        with self._sql:
            for order in self._sql.execute("SELECT * FROM orders WHERE is_ordinary AND state = 'held'").fetchall():
                if order["payment"] == "paid":
                    self._sql.execute("UPDATE orders SET state = 'confirmed' WHERE order_id = ?", (order["order_id"],))
                elif datetime.fromisoformat(order["pay_by"]) <= datetime.now(UTC):
                    self._return_order(order["order_id"], "expired")

    def record_payment(self, order_id: str) -> None:
        """Puts the order in the outbox."""
        with self._sql:
            self._sql.execute("UPDATE orders SET payment = 'paid' WHERE order_id = ? AND payment = 'none'", (order_id,))

    def unsettled_payments(self) -> list[str]:
        """The outbox: paid orders that are not confirmed, including confirmed orders that were returned later."""
        rows = self._sql.execute("SELECT order_id FROM orders WHERE payment = 'paid' AND state != 'confirmed'")
        return [order_id for (order_id,) in rows]

    def mark_confirmed(self, order_id: str) -> None:
        with self._sql:
            self._sql.execute(
                "UPDATE orders SET state = 'confirmed' WHERE order_id = ? AND state = 'held'", (order_id,)
            )

    def mark_refunded(self, order_id: str) -> None:
        with self._sql:
            self._sql.execute("UPDATE orders SET payment = 'refunded' WHERE order_id = ?", (order_id,))

    def feed_position(self) -> FeedPosition:
        return FeedPosition(*self._sql.execute("SELECT cursor, history FROM feed").fetchone())

    def close_order(self, change: Change, position: FeedPosition) -> None:
        """Applies an `order.returned` change, and stores the position after it."""
        with self._sql:
            order = self.order(str(change.order_id))
            # An order without sale goods may have the id of an earlier grab whose response was lost.
            if not (order and order["is_ordinary"]):
                off_sale = () if change.raw["restocked"] else change.missing or [it.promotion_id for it in change.items]
                self._return_order(str(change.order_id), change.reason, off_sale)
            self._sql.execute("UPDATE feed SET cursor = ?, history = ?", (position.cursor, position.history))

    def _return_order(self, order_id: str, reason: str | None, off_sale: Collection[str] = ()) -> None:
        order = self.order(order_id)
        # Restore only stock that was deducted, and that can be sold again.
        if order and order["state"] != "returned":
            for line in self._sql.execute("SELECT * FROM lines WHERE order_id = ?", (order_id,)).fetchall():
                if line["promotion_id"] not in off_sale:
                    self._sql.execute(
                        "UPDATE stock SET units = units + ? WHERE sku = ?", (line["quantity"], line["sku"])
                    )
        # The change can overtake the response to the grab. The new row then keeps the order from being created.
        self._sql.execute(
            "INSERT INTO orders (order_id, state, reason) VALUES (?, 'returned', ?)"
            " ON CONFLICT DO UPDATE SET state = 'returned', reason = excluded.reason",
            (order_id, reason),
        )


def _order(cursor: sqlite3.Cursor) -> Order | None:
    row = cursor.fetchone()
    return cast(Order, dict(row)) if row else None
