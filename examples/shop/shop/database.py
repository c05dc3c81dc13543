"""The shop's own data in SQLite: the real stock, the orders, their jobs and refunds, and the position in the feed.

Invariant: each public method is one transaction. A unit leaves a paid order only together with its refund or exchange.

The shop is one thread, so its transactions never overlap. With several, each would first lock the order's row.
"""

import logging
import sqlite3
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Literal, TypedDict, cast

import qiang

from .cart import Line, sale_lines, sale_units
from .catalogue import PRODUCTS

SCHEMA = """
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS stock (sku TEXT PRIMARY KEY, units INTEGER NOT NULL CHECK (units >= 0));
CREATE TABLE IF NOT EXISTS carts (order_id TEXT PRIMARY KEY, pin TEXT NOT NULL, is_extended INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS orders (
    order_id TEXT PRIMARY KEY,
    buyer TEXT NOT NULL,
    state TEXT NOT NULL,
    payment TEXT NOT NULL DEFAULT 'none',
    card TEXT,
    total_cents INTEGER NOT NULL,
    refunded_cents INTEGER NOT NULL DEFAULT 0,
    -- The end of the payment page, which is before qiang's `pay_by`.
    pay_by TEXT NOT NULL,
    -- Whether a later checkout may have changed the hold, so that the payment page must reserve again.
    is_outdated INTEGER NOT NULL DEFAULT FALSE,
    -- When an unpaid order gives its stock back, which is just before qiang's `pay_by`. Null once it has, or is paid.
    stock_until TEXT,
    reason TEXT
);
CREATE INDEX IF NOT EXISTS orders_by_buyer ON orders (buyer);
CREATE INDEX IF NOT EXISTS unpaid_orders ON orders (pay_by) WHERE state = 'held' AND payment = 'none';
CREATE INDEX IF NOT EXISTS unpaid_stock ON orders (stock_until) WHERE stock_until IS NOT NULL;
CREATE TABLE IF NOT EXISTS lines (
    order_id TEXT NOT NULL,
    sku TEXT NOT NULL,
    quantity INTEGER NOT NULL,
    -- The charged price of a unit, less any refunded overpayment.
    price_cents INTEGER NOT NULL,
    promotion_id TEXT,
    has_sale_price INTEGER NOT NULL,
    -- The provider's reference of the payment. Null if the buyer pays on delivery.
    charge TEXT,
    -- The units that are taken from the stock. In a confirmed order, the buyer keeps these.
    kept INTEGER NOT NULL DEFAULT 0,
    -- 'out_of_stock' if the line's stock was gone when the payment arrived. Such a line is not settled.
    unsold_reason TEXT
);
CREATE INDEX IF NOT EXISTS lines_by_order ON lines (order_id);
CREATE TABLE IF NOT EXISTS sold (order_id TEXT, promotion_id TEXT, units INTEGER, PRIMARY KEY (order_id, promotion_id));
CREATE TABLE IF NOT EXISTS jobs (job INTEGER PRIMARY KEY AUTOINCREMENT, order_id TEXT NOT NULL UNIQUE);
-- The refunds that are still to be sent.
CREATE TABLE IF NOT EXISTS refunds (
    number INTEGER PRIMARY KEY AUTOINCREMENT,
    order_id TEXT NOT NULL,
    charge TEXT,
    cents INTEGER NOT NULL
);
-- Every refund, for the buyer. `reason` is 'unknown', or a key of REFUNDS in sentences.py.
CREATE TABLE IF NOT EXISTS credit_notes (
    number INTEGER PRIMARY KEY,
    order_id TEXT NOT NULL,
    sku TEXT NOT NULL,
    cents INTEGER NOT NULL,
    reason TEXT NOT NULL
);
CREATE INDEX IF NOT EXISTS credit_notes_by_order ON credit_notes (order_id);
-- The payments that the shop learned of only by their notice. The mock provider's id of a payment is its order number.
CREATE TABLE IF NOT EXISTS unknown_payments (order_id TEXT PRIMARY KEY);
CREATE TABLE IF NOT EXISTS alerts (order_id TEXT, message TEXT, PRIMARY KEY (order_id, message));
CREATE TABLE IF NOT EXISTS feed (id INTEGER PRIMARY KEY, cursor TEXT NOT NULL, history TEXT);
"""

log = logging.getLogger("shop")

# Only "user" is the buyer's own cancel. After "refused", her cart continues under a new order number.
CancelReason = Literal["user", "refused"]


class Order(TypedDict):
    order_id: str
    buyer: str
    # A paid order stays "held" until it is settled.
    state: Literal["held", "confirmed", "returned"]
    # An order that is paid on delivery counts as "paid" once the shop has accepted it.
    payment: Literal["none", "paid", "refunded"]
    card: str | None
    total_cents: int
    refunded_cents: int
    pay_by: str
    is_outdated: bool
    stock_until: str | None
    reason: Literal["expired"] | CancelReason | None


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
        row = self._sql.execute("SELECT * FROM orders WHERE order_id = ?", (order_id,)).fetchone()
        return _order(row) if row else None

    def orders_of(self, buyer: str) -> list[Order]:
        """The order with the latest checkout comes first."""
        rows = self._sql.execute("SELECT * FROM orders WHERE buyer = ? ORDER BY rowid DESC", (buyer,))
        return [_order(row) for row in rows]

    def goods(self, order_id: str) -> list[dict[str, object]]:
        """The order's lines as its buyer sees them."""
        columns = ("sku", "quantity", "price_cents", "promotion_id", "kept")
        return [{name: line[name] for name in columns} for line in self._lines(order_id)]

    def sent_refunds(self, order_id: str) -> list[dict[str, object]]:
        statement = """SELECT sku, cents, reason FROM credit_notes
            WHERE order_id = ? AND number NOT IN (SELECT number FROM refunds) ORDER BY number"""
        return [dict(row) for row in self._sql.execute(statement, (order_id,))]

    def cart(self, order_id: str) -> list[Line]:
        """The lines that the buyer pays for."""
        return [_line(row) for row in self._lines(order_id)]

    # Until the payment

    def open_cart(self, order_id: str, pin: str) -> None:
        """A cart keeps its first pin."""
        with self._sql:
            self._sql.execute("INSERT OR IGNORE INTO carts VALUES (?, ?, FALSE)", (order_id, pin))

    def pin(self, order_id: str) -> str:
        return str(self._sql.execute("SELECT pin FROM carts WHERE order_id = ?", (order_id,)).fetchone()[0])

    def is_extended(self, order_id: str) -> bool:
        """Whether the shop has tried to move the order's `pay_by`."""
        return bool(self._sql.execute("SELECT is_extended FROM carts WHERE order_id = ?", (order_id,)).fetchone()[0])

    def record_extension(self, order_id: str) -> None:
        with self._sql:
            self._sql.execute("UPDATE carts SET is_extended = TRUE WHERE order_id = ?", (order_id,))

    def why_final(self, order_id: str) -> str | None:
        """The reason why the order's cart can no longer change, or None."""
        order = self.order(order_id)
        if order and order["card"]:
            return "order_confirmed"
        if self._sql.execute("SELECT 1 FROM unknown_payments WHERE order_id = ?", (order_id,)).fetchone():
            # The number is used up, or that payment would pay for another cart.
            return "order_returned"
        return "order_returned" if order and order["reason"] in ("user", "refused") else None

    def short_skus(self, order_id: str, cart: list[Line]) -> list[str]:
        """The SKUs with too few units. Takes no lock. What the order has already deducted counts as available."""
        own = Counter({line["sku"]: line["kept"] for line in self._lines(order_id)})
        return [line.sku for line in cart if self._stock(line.sku) + own[line.sku] < line.quantity]

    def outdate_payment_page(self, order_id: str) -> None:
        with self._sql:
            self._update(order_id, is_outdated=True)

    def save_cart(
        self, order_id: str, buyer: str, cart: list[Line], deadline: datetime, stock_until: datetime
    ) -> str | None:
        """Replaces the order's deduction, or returns why not. If the warehouse lacks a unit, it cancels the order."""
        with self._sql:
            if code := self.why_final(order_id):
                return code
            if self.short_skus(order_id, cart):
                self._cancel(order_id, "refused")
                return "stock_taken"
            self._release(order_id)
            total_cents = sum(line.quantity * line.price_cents for line in cart)
            self._sql.execute(
                "REPLACE INTO orders (order_id, buyer, state, total_cents, pay_by) VALUES (?, ?, 'held', ?, ?)",
                (order_id, buyer, total_cents, deadline.isoformat()),
            )
            self._update(order_id, stock_until=stock_until.isoformat())
            self._sql.execute("DELETE FROM lines WHERE order_id = ?", (order_id,))
            for line in cart:
                self._add_line(order_id, line, charge=order_id)
            return None

    def expire_unpaid_orders(self) -> None:
        """Ends their payment pages, and later restores their stock. This is no cancel: a buyer can check out again."""
        now = (datetime.now(UTC).isoformat(),)
        ended = "SELECT order_id FROM orders WHERE state = 'held' AND payment = 'none' AND pay_by <= ?"
        with self._sql:
            for (order_id,) in self._sql.execute(ended, now).fetchall():
                self._update(order_id, state="returned", reason="expired")
            for (order_id,) in self._sql.execute("SELECT order_id FROM orders WHERE stock_until <= ?", now).fetchall():
                self._release(order_id)

    def cancel(self, order_id: str, reason: CancelReason) -> bool:
        """Returns False if the order is paid."""
        with self._sql:
            if self.why_final(order_id) == "order_confirmed":
                return False
            self._cancel(order_id, reason)
            return True

    def record_charge(self, order_id: str, card: str) -> None:
        """Makes the cart final, so that the provider's notice finds the lines that were paid."""
        with self._sql:
            self._update(order_id, card=card)

    def record_payment(self, order_id: str) -> None:
        """Handles the provider's notice, which may be late or repeated.

        An unknown payment is not refunded. It may belong to another site on the same provider account, or to an order
        that a restore of this database has lost. Its goods may have been shipped.
        """
        with self._sql:
            order = self.order(order_id)
            if not order or not order["card"]:
                self._sql.execute("INSERT OR IGNORE INTO unknown_payments VALUES (?)", (order_id,))
                self._alert(order_id, "the shop has no record of this payment; look it up at the provider")
            elif order["payment"] == "none":
                self._accept(order_id)

    def accept_on_delivery(self, order_id: str) -> None:
        """No notice will come, so the order is settled now. Its number stands in for the card."""
        with self._sql:
            self._update(order_id, card=order_id)
            self._sql.execute("UPDATE lines SET charge = NULL WHERE order_id = ?", (order_id,))
            self._accept(order_id)

    # The result of a payment

    def paid_lines(self, order_id: str) -> list[qiang.Line]:
        """Leaves out the lines whose stock was gone when the payment arrived."""
        return sale_lines([_line(row) for row in self._lines(order_id) if not row["unsold_reason"]])

    def card(self, order_id: str) -> str:
        return str(self._sql.execute("SELECT card FROM orders WHERE order_id = ?", (order_id,)).fetchone()[0])

    def is_settled(self, order_id: str) -> bool:
        order = self.order(order_id)
        return bool(order and order["payment"] != "none" and order["state"] != "held")

    def record_result(self, order_id: str, sold: Sequence[qiang.Line], reasons: Mapping[str, str]) -> None:
        """Refunds all of the payment that is not sold. A repeated settle may lack the reasons."""
        with self._sql:
            for line in self._lines(order_id):
                if not line["unsold_reason"] and self._has_units_for(line):
                    self._allocate(line, line["quantity"])

            for line in self._lines(order_id):
                if not line["kept"]:
                    self._owe(line, line["quantity"] * line["price_cents"], "out_of_stock")

            units = Counter({line.promotion_id: line.quantity for line in sold})
            self._set_sold(order_id, units)
            for sold_line in sold:
                self._reprice(order_id, sold_line, reasons.get(sold_line.promotion_id, "unknown"))
            self._keep_only(order_id, units, lambda sale: reasons.get(sale, "unknown"))

    # After the result

    def sold(self, order_id: str) -> Counter[str]:
        """The paid units that qiang has, as far as the shop knows."""
        rows = self._sql.execute("SELECT promotion_id, units FROM sold WHERE order_id = ?", (order_id,))
        return Counter(dict(rows.fetchall()))

    def record_sold(self, order_id: str, sold: Counter[str]) -> None:
        with self._sql:
            self._set_sold(order_id, sold)

    def kept(self, order_id: str) -> Counter[str]:
        """The sale units that the buyer keeps."""
        return sale_units([Line(it["sku"], it["kept"], 0, it["promotion_id"]) for it in self._lines(order_id)])

    def keep_only(self, order_id: str, units: Counter[str]) -> None:
        """Refunds the sale units beyond these, which staff have released in qiang, for example by a call-off."""
        with self._sql:
            self._keep_only(order_id, units, lambda _: "cancelled_by_staff")

    def take_back(self, order_id: str, sku: str) -> None:
        """Takes back all units of a product."""
        with self._sql:
            for line in self._lines(order_id):
                if line["sku"] == sku:
                    self._refund_beyond(line, 0, "taken_back")
            self._update_state(order_id)
            self._queue(order_id)

    def why_not_given(self, order_id: str, line: Line, instead_of: str | None) -> str | None:
        if not self.is_settled(order_id):
            return "not_settled"
        if instead_of and not self._line_with(order_id, instead_of, line.quantity):
            return "not_in_order"
        return "out_of_stock" if self._stock(line.sku) < line.quantity else None

    def exchanged_units(self, order_id: str, quantity: int, sku: str | None) -> Counter[str]:
        """The sale units that an exchange of this SKU would release."""
        old = self._line_with(order_id, sku, quantity) if sku else None
        return sale_units([Line(old["sku"], quantity, 0, old["promotion_id"])] if old else [])

    def record_exchange(self, order_id: str, line: Line, instead_of: str) -> None:
        """The new units have the price that was paid for the old ones."""
        with self._sql:
            if old := self._line_with(order_id, instead_of, line.quantity):
                self._allocate(old, old["kept"] - line.quantity)
                new = Line(line.sku, line.quantity, old["price_cents"], line.promotion_id)
                self._add_line(order_id, new, old["charge"])

    def record_addition(self, order_id: str, line: Line, charge: str) -> None:
        with self._sql:
            self._add_line(order_id, line, charge)
            self._sql.execute(
                "UPDATE orders SET total_cents = total_cents + ? WHERE order_id = ?",
                (line.quantity * line.price_cents, order_id),
            )
            self._update_state(order_id)

    def due_refunds(self) -> list[tuple[int, str | None, int]]:
        return [(it["number"], it["charge"], it["cents"]) for it in self._sql.execute("SELECT * FROM refunds")]

    def record_refund(self, number: int) -> None:
        with self._sql:
            order_id, cents = self._sql.execute(
                "SELECT order_id, cents FROM refunds WHERE number = ?", (number,)
            ).fetchone()
            self._sql.execute("DELETE FROM refunds WHERE number = ?", (number,))
            self._sql.execute(
                "UPDATE orders SET refunded_cents = refunded_cents + ? WHERE order_id = ?", (cents, order_id)
            )
            self._update_state(order_id)

    # Jobs, alerts and the feed

    def queue_job(self, order_id: str) -> None:
        with self._sql:
            self._queue(order_id)

    def jobs(self) -> dict[str, int]:
        return dict(self._sql.execute("SELECT order_id, job FROM jobs").fetchall())

    def finish_job(self, job: int) -> None:
        """If the order has changed meanwhile, it has a newer job, which stays."""
        with self._sql:
            self._sql.execute("DELETE FROM jobs WHERE job = ?", (job,))

    def alert(self, order_id: str, message: str) -> None:
        """Stands in for a ticket that a person must handle."""
        with self._sql:
            self._alert(order_id, message)

    def feed_position(self) -> qiang.FeedPosition | None:
        row = self._sql.execute("SELECT cursor, history FROM feed").fetchone()
        return qiang.FeedPosition(*row) if row else None

    def forget_feed_position(self) -> None:
        with self._sql:
            self._sql.execute("DELETE FROM feed")

    def orders_with_sale_units(self) -> set[str]:
        return {order_id for (order_id,) in self._sql.execute("SELECT order_id FROM sold")}

    def record_changes(self, order_ids: Iterable[str], position: qiang.FeedPosition) -> None:
        with self._sql:
            for order_id in order_ids:
                if (order := self.order(order_id)) and order["payment"] != "none":
                    self._queue(order_id)
            self._sql.execute("REPLACE INTO feed VALUES (1, ?, ?)", (position.cursor, position.history))

    def _accept(self, order_id: str) -> None:
        """A sale line whose stock has returned takes it only with its result. qiang may hold it for another buyer."""
        for line in self._lines(order_id):
            if not self._has_units_for(line):
                self._sql.execute("UPDATE lines SET unsold_reason = 'out_of_stock' WHERE rowid = ?", (line["rowid"],))
            elif not line["promotion_id"]:
                self._allocate(line, line["quantity"])
        self._update(order_id, state="held", payment="paid", reason=None, stock_until=None)
        self._queue(order_id)

    def _alert(self, order_id: str, message: str) -> None:
        if self._sql.execute("INSERT OR IGNORE INTO alerts VALUES (?, ?)", (order_id, message)).rowcount:
            log.error("order %s needs a person: %s", order_id, message)

    def _cancel(self, order_id: str, reason: CancelReason) -> None:
        self._release(order_id)
        self._update(order_id, state="returned", reason=reason)

    def _queue(self, order_id: str) -> None:
        self._sql.execute("REPLACE INTO jobs (order_id) VALUES (?)", (order_id,))

    def _set_sold(self, order_id: str, sold: Counter[str]) -> None:
        self._sql.execute("DELETE FROM sold WHERE order_id = ?", (order_id,))
        self._sql.executemany("INSERT INTO sold VALUES (?, ?, ?)", [(order_id, *item) for item in sold.items()])

    def _keep_only(self, order_id: str, units: Counter[str], reason_of: Callable[[str], str]) -> None:
        """If several lines share a promotion, the last ones lose their units."""
        left = units.copy()
        for line in self._lines(order_id):
            if sale := line["promotion_id"]:
                kept = min(line["kept"], left[sale])
                left[sale] -= kept
                self._refund_beyond(line, kept, reason_of(sale))
        self._update_state(order_id)

    def _refund_beyond(self, line: sqlite3.Row, kept: int, reason: str) -> None:
        self._owe(line, (line["kept"] - kept) * line["price_cents"], reason)
        self._allocate(line, kept)

    def _reprice(self, order_id: str, sold: qiang.Line, reason: str) -> None:
        """Refunds the unsold total of a sale whose sold units cost more or less than the shop has charged for them."""
        lines = [line for line in self._lines(order_id) if line["promotion_id"] == sold.promotion_id and line["kept"]]
        paid_units = [line for line in lines for _ in range(line["kept"])]
        sold_units = paid_units[: sold.quantity]
        charged_cents = sum(line["price_cents"] for line in sold_units)
        if sold.total_cents is None or not charged_cents:
            return

        # qiang may also have sold a line whose stock has gone meanwhile. That line is refunded whole.
        sold_cents = sold.total_cents * len(sold_units) // sold.quantity
        if sold_cents == charged_cents:
            return
        refund_cents = sum(line["price_cents"] for line in paid_units) - sold_cents
        self._owe(lines[-1], refund_cents, "payment_too_high" if sold_cents < charged_cents else reason)

        # The units get their real price, so that a return refunds the rest of the payment.
        for line in lines:
            self._allocate(line, sold_units.count(line))
            self._sql.execute(
                "UPDATE lines SET price_cents = ? WHERE rowid = ?",
                (line["price_cents"] * sold_cents // charged_cents, line["rowid"]),
            )

    def _owe(self, line: sqlite3.Row, cents: int, reason: str) -> None:
        if not cents:
            return
        refund = (line["order_id"], line["charge"], cents)
        number = self._sql.execute("INSERT INTO refunds (order_id, charge, cents) VALUES (?, ?, ?)", refund).lastrowid
        note = (number, line["order_id"], line["sku"], cents, reason)
        self._sql.execute("INSERT INTO credit_notes VALUES (?, ?, ?, ?, ?)", note)

    def _update_state(self, order_id: str) -> None:
        """Derives the state of a settled order."""
        has_goods = any(line["kept"] for line in self._lines(order_id))
        is_owed = self._sql.execute("SELECT 1 FROM refunds WHERE order_id = ?", (order_id,)).fetchone()
        payment = "paid" if has_goods or is_owed else "refunded"
        self._update(order_id, state="confirmed" if has_goods else "returned", payment=payment)

    def _update(self, order_id: str, **values: object) -> None:
        columns = ", ".join(f"{name} = ?" for name in values)
        self._sql.execute(f"UPDATE orders SET {columns} WHERE order_id = ?", (*values.values(), order_id))

    def _lines(self, order_id: str) -> list[sqlite3.Row]:
        return self._sql.execute("SELECT rowid, * FROM lines WHERE order_id = ? ORDER BY rowid", (order_id,)).fetchall()

    def _line_with(self, order_id: str, sku: str, units: int) -> sqlite3.Row | None:
        return next((line for line in self._lines(order_id) if line["sku"] == sku and line["kept"] >= units), None)

    def _add_line(self, order_id: str, line: Line, charge: str | None) -> None:
        row = (order_id, line.sku, line.quantity, line.price_cents, line.promotion_id, line.has_sale_price)
        self._sql.execute("INSERT INTO lines VALUES (?, ?, ?, ?, ?, ?, ?, 0, NULL)", (*row, charge))
        self._allocate(self._lines(order_id)[-1], line.quantity)

    def _stock(self, sku: str) -> int:
        return int(self._sql.execute("SELECT units FROM stock WHERE sku = ?", (sku,)).fetchone()[0])

    def _has_units_for(self, line: sqlite3.Row) -> bool:
        return bool(self._stock(line["sku"]) + line["kept"] >= line["quantity"])

    def _release(self, order_id: str) -> None:
        for line in self._lines(order_id):
            self._allocate(line, 0)
        self._update(order_id, stock_until=None)

    def _allocate(self, line: sqlite3.Row, units: int) -> None:
        self._sql.execute("UPDATE lines SET kept = ? WHERE rowid = ?", (units, line["rowid"]))
        self._sql.execute("UPDATE stock SET units = units + ? WHERE sku = ?", (line["kept"] - units, line["sku"]))


def _line(row: sqlite3.Row) -> Line:
    return Line(row["sku"], row["quantity"], row["price_cents"], row["promotion_id"], bool(row["has_sale_price"]))


def _order(row: sqlite3.Row) -> Order:
    return cast(Order, dict(row))
