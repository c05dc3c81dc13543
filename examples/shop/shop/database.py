"""The shop's own data in SQLite: the real stock, the orders with their payments, and the position in the change feed.

Invariant: each method is one transaction, and calling it again changes nothing.
"""

import sqlite3
from typing import Literal, TypedDict, cast

from qiang import Change, FeedPosition, Granted

SCHEMA = """
CREATE TABLE IF NOT EXISTS product (
    promotion_id TEXT NOT NULL,
    stock INTEGER NOT NULL CHECK (stock >= 0),
    feed_cursor TEXT NOT NULL DEFAULT '0',
    feed_history TEXT
);
CREATE TABLE IF NOT EXISTS orders (
    order_id TEXT PRIMARY KEY,
    buyer TEXT,
    state TEXT NOT NULL,
    payment TEXT NOT NULL DEFAULT 'none',
    price_cents INTEGER,
    pay_by TEXT,
    reason TEXT
);
CREATE INDEX IF NOT EXISTS orders_by_buyer ON orders (buyer);
CREATE INDEX IF NOT EXISTS outbox ON orders (order_id) WHERE payment = 'paid' AND state != 'confirmed';
"""


class Order(TypedDict):
    order_id: str
    buyer: str | None
    state: Literal["held", "confirmed", "returned"]
    payment: Literal["none", "paid", "refunded"]
    price_cents: int | None
    pay_by: str | None
    reason: str | None


class Database:
    def __init__(self, path: str) -> None:
        self._sql = sqlite3.connect(path)
        self._sql.row_factory = sqlite3.Row
        self._sql.executescript(SCHEMA)

    def stock_product(self, promotion_id: str, units: int) -> str:
        """Fills the warehouse of a new database. Returns the promotion that the database belongs to."""
        with self._sql:
            insert = "INSERT INTO product (promotion_id, stock) SELECT ?, ? WHERE NOT EXISTS (SELECT * FROM product)"
            self._sql.execute(insert, (promotion_id, units))
        return str(self._sql.execute("SELECT promotion_id FROM product").fetchone()[0])

    def order(self, order_id: str) -> Order | None:
        return _order(self._sql.execute("SELECT * FROM orders WHERE order_id = ?", (order_id,)))

    def latest_order(self, buyer: str) -> Order | None:
        return _order(self._sql.execute("SELECT * FROM orders WHERE buyer = ? ORDER BY rowid DESC LIMIT 1", (buyer,)))

    def deduct_stock_and_create_order(self, buyer: str, grab: Granted) -> bool:
        """Returns False if the warehouse is empty."""
        with self._sql:
            if self.order(grab.order_id):
                return True
            if not self._sql.execute("UPDATE product SET stock = stock - 1 WHERE stock > 0").rowcount:
                return False
            self._sql.execute(
                "INSERT INTO orders (order_id, buyer, state, price_cents, pay_by) VALUES (?, ?, 'held', ?, ?)",
                (grab.order_id, buyer, grab.items[0].price_cents, grab.pay_by.isoformat()),
            )
            return True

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
        return FeedPosition(*self._sql.execute("SELECT feed_cursor, feed_history FROM product").fetchone())

    def close_order(self, change: Change, position: FeedPosition) -> None:
        """Applies an `order.returned` change, and stores the position after it."""
        with self._sql:
            order = self.order(str(change.order_id))
            # Restore only stock that was deducted, and that can be sold again.
            if order and order["state"] != "returned" and change.raw["restocked"]:
                self._sql.execute("UPDATE product SET stock = stock + 1")
            # The change can overtake the response to the grab. The new row then keeps the order from being created.
            self._sql.execute(
                "INSERT INTO orders (order_id, state, reason) VALUES (?, 'returned', ?)"
                " ON CONFLICT DO UPDATE SET state = 'returned', reason = excluded.reason",
                (change.order_id, change.reason),
            )
            self._sql.execute(
                "UPDATE product SET feed_cursor = ?, feed_history = ?", (position.cursor, position.history)
            )


def _order(cursor: sqlite3.Cursor) -> Order | None:
    row = cursor.fetchone()
    return cast(Order, dict(row)) if row else None
