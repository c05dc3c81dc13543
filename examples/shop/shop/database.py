"""The shop's own data in SQLite: the real stock, the orders, the outbox, and the position in the change feed.

Invariant: each method is one transaction. A change that qiang must learn of puts its order in the outbox.
"""

import sqlite3
from collections import Counter
from collections.abc import Collection
from datetime import UTC, datetime, timedelta
from typing import Literal, TypedDict, cast

from qiang import FeedPosition

from .cart import Line
from .catalogue import PRODUCTS

# How long an order without sale goods waits for its payment. qiang sets the deadline of all other orders.
ORDINARY_PAY_WITHIN = timedelta(minutes=15)

SCHEMA = """
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS stock (sku TEXT PRIMARY KEY, units INTEGER NOT NULL CHECK (units >= 0));
CREATE TABLE IF NOT EXISTS feed (id INTEGER PRIMARY KEY, cursor TEXT NOT NULL, history TEXT);
INSERT OR IGNORE INTO feed VALUES (1, '0', NULL);
CREATE TABLE IF NOT EXISTS orders (
    order_id TEXT PRIMARY KEY,
    buyer TEXT NOT NULL,
    state TEXT NOT NULL,
    payment TEXT NOT NULL DEFAULT 'none',
    is_ordinary INTEGER NOT NULL DEFAULT FALSE,
    is_cancelled INTEGER NOT NULL DEFAULT FALSE,
    total_cents INTEGER NOT NULL,
    refunded_cents INTEGER NOT NULL DEFAULT 0,
    pay_by TEXT NOT NULL,
    reason TEXT
);
CREATE TABLE IF NOT EXISTS lines (
    order_id TEXT NOT NULL,
    sku TEXT NOT NULL,
    quantity INTEGER NOT NULL,
    price_cents INTEGER NOT NULL,
    promotion_id TEXT,
    -- The units that are taken from the stock. In a confirmed order, these are shipped.
    allocated INTEGER NOT NULL DEFAULT 0,
    PRIMARY KEY (order_id, sku)
);
CREATE INDEX IF NOT EXISTS ordinary_open ON orders (order_id) WHERE is_ordinary AND state = 'held';
CREATE INDEX IF NOT EXISTS orders_by_buyer ON orders (buyer);
CREATE TABLE IF NOT EXISTS outbox (entry INTEGER PRIMARY KEY AUTOINCREMENT, order_id TEXT NOT NULL UNIQUE);
"""


class Order(TypedDict):
    order_id: str
    buyer: str
    state: Literal["held", "confirmed", "returned"]
    payment: Literal["none", "paid", "refunded"]
    # The order has no sale goods, so qiang does not know it.
    is_ordinary: int
    is_cancelled: int
    total_cents: int
    refunded_cents: int
    pay_by: str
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

    def cart(self, order_id: str) -> list[Line]:
        """The lines that the buyer pays for."""
        return [Line(it["sku"], it["quantity"], it["price_cents"], it["promotion_id"]) for it in self._lines(order_id)]

    def wanted(self, order_id: str) -> list[Line]:
        """The lines without the units that the shop lacks or has taken back."""
        return [Line(it["sku"], it["allocated"], it["price_cents"], it["promotion_id"]) for it in self._lines(order_id)]

    def owed_for_ordinary_goods(self, order_id: str) -> int:
        lines = [line for line in self._lines(order_id) if not line["promotion_id"]]
        return sum((line["quantity"] - line["allocated"]) * line["price_cents"] for line in lines)

    def why_final(self, order_id: str) -> str | None:
        """The reason why the order's cart can no longer change, or None."""
        order = self.order(order_id)
        if order and order["payment"] != "none":
            return "order_confirmed"
        return "order_returned" if order and order["is_cancelled"] else None

    def save_cart(self, order_id: str, buyer: str, cart: list[Line], pay_by: datetime | None) -> list[Line]:
        """Returns the lines that the warehouse lacks, and then changes nothing. `pay_by` comes from qiang."""
        with self._sql:
            if self.why_final(order_id):
                return []
            self._release(order_id)
            if lacking := [line for line in cart if self._stock(line.sku) < line.quantity]:
                self._sql.rollback()
                return lacking
            total_cents = sum(line.quantity * line.price_cents for line in cart)
            deadline = pay_by or datetime.now(UTC) + ORDINARY_PAY_WITHIN
            self._sql.execute(
                "REPLACE INTO orders (order_id, buyer, state, is_ordinary, total_cents, pay_by)"
                " VALUES (?, ?, 'held', ?, ?, ?)",
                (order_id, buyer, pay_by is None, total_cents, deadline.isoformat()),
            )
            self._sql.execute("DELETE FROM lines WHERE order_id = ?", (order_id,))
            rows = [(order_id, line.sku, line.quantity, line.price_cents, line.promotion_id) for line in cart]
            self._sql.executemany("INSERT INTO lines VALUES (?, ?, ?, ?, ?, 0)", rows)
            self._take_stock(order_id)
            return []

    def end_reservation(self, order_id: str, reason: str, missing: Collection[str] = ()) -> None:
        """Restores the stock of an unpaid order, except for the promotions whose units are `missing`."""
        with self._sql:
            if not self.why_final(order_id):
                self._release(order_id, missing)
                self._update(order_id, state="returned", reason=reason)

    def expire_ordinary_orders(self) -> None:
        """Expires the orders without sale goods, as qiang does for the others."""
        for order in self._sql.execute("SELECT * FROM orders WHERE is_ordinary AND state = 'held'").fetchall():
            if datetime.fromisoformat(order["pay_by"]) <= datetime.now(UTC):
                self.end_reservation(order["order_id"], "expired")

    def cancel(self, order_id: str) -> bool:
        """Returns False if the order is paid."""
        with self._sql:
            if self.why_final(order_id) == "order_confirmed":
                return False
            self._release(order_id)
            self._update(order_id, state="returned", reason="user", is_cancelled=True)
            self._put_in_outbox(order_id)
            return True

    def record_payment(self, order_id: str) -> None:
        with self._sql:
            order = self.order(order_id)
            if order and order["payment"] == "none":
                if not order["is_cancelled"]:
                    # A late payment needs the real stock again.
                    self._take_stock(order_id)
                self._update(order_id, payment="paid")
                self._put_in_outbox(order_id)

    def take_back(self, order_id: str, sku: str) -> None:
        """Starts the refund of a paid line."""
        with self._sql:
            for line in self._lines(order_id):
                if line["sku"] == sku and self.why_final(order_id) == "order_confirmed":
                    self._allocate(line, 0)
                    self._put_in_outbox(order_id)

    def record_settlement(
        self, order_id: str, sold: Counter[str], refunded: int, missing: Collection[str] = ()
    ) -> None:
        """Reduces the sale lines to the units that qiang has sold. The ordinary goods stay."""
        with self._sql:
            left = sold.copy()
            for line in self._lines(order_id):
                if sale := line["promotion_id"]:
                    units = min(line["allocated"], left[sale])
                    left[sale] -= units
                    self._allocate(line, units, missing)
            has_goods = any(line["allocated"] for line in self._lines(order_id))
            state, payment = ("confirmed", "paid") if has_goods else ("returned", "refunded")
            self._update(order_id, state=state, payment=payment, refunded_cents=refunded, reason=None)

    def outbox(self) -> dict[str, int]:
        """The orders to reconcile, each with the number of its entry."""
        return dict(self._sql.execute("SELECT order_id, entry FROM outbox").fetchall())

    def cancels_in_outbox(self, buyer: str) -> list[str]:
        """The unpaid orders that the buyer has cancelled, and that qiang may still hold."""
        rows = self._sql.execute(
            "SELECT order_id FROM orders JOIN outbox USING (order_id)"
            " WHERE buyer = ? AND is_cancelled AND payment = 'none' AND NOT is_ordinary",
            (buyer,),
        )
        return [row["order_id"] for row in rows]

    def remove_from_outbox(self, entry: int) -> None:
        """If the order has changed meanwhile, it has a newer entry, which stays."""
        with self._sql:
            self._sql.execute("DELETE FROM outbox WHERE entry = ?", (entry,))

    def feed_position(self) -> FeedPosition:
        return FeedPosition(*self._sql.execute("SELECT cursor, history FROM feed").fetchone())

    def record_change(self, order_id: str, position: FeedPosition) -> None:
        with self._sql:
            self._put_in_outbox(order_id)
            self._sql.execute("UPDATE feed SET cursor = ?, history = ?", (position.cursor, position.history))

    def _put_in_outbox(self, order_id: str) -> None:
        self._sql.execute("REPLACE INTO outbox (order_id) VALUES (?)", (order_id,))

    def _update(self, order_id: str, **values: object) -> None:
        columns = ", ".join(f"{name} = ?" for name in values)
        self._sql.execute(f"UPDATE orders SET {columns} WHERE order_id = ?", (*values.values(), order_id))

    def _lines(self, order_id: str) -> list[sqlite3.Row]:
        return self._sql.execute("SELECT rowid, * FROM lines WHERE order_id = ?", (order_id,)).fetchall()

    def _stock(self, sku: str) -> int:
        return int(self._sql.execute("SELECT units FROM stock WHERE sku = ?", (sku,)).fetchone()[0])

    def _take_stock(self, order_id: str) -> None:
        for line in self._lines(order_id):
            self._allocate(line, min(line["quantity"], line["allocated"] + self._stock(line["sku"])))

    def _release(self, order_id: str, missing: Collection[str] = ()) -> None:
        for line in self._lines(order_id):
            self._allocate(line, 0, missing)

    def _allocate(self, line: sqlite3.Row, units: int, missing: Collection[str] = ()) -> None:
        self._sql.execute("UPDATE lines SET allocated = ? WHERE rowid = ?", (units, line["rowid"]))
        if line["promotion_id"] not in missing:
            self._sql.execute(
                "UPDATE stock SET units = units + ? WHERE sku = ?", (line["allocated"] - units, line["sku"])
            )


def _order(cursor: sqlite3.Cursor) -> Order | None:
    row = cursor.fetchone()
    return cast(Order, dict(row)) if row else None
