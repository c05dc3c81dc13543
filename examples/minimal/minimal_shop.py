"""The smallest complete shop. docs/guides/checkout.md explains it, and it does nothing beyond that page.

Each sale has one SKU, and its units are set aside from the ordinary stock. Your web framework calls the methods of
`Shop`, from any thread. `main`, at the end, makes one purchase.
"""

import contextlib
import logging
import os
import sqlite3
import sys
import threading
import time
import uuid
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import qiang

CHANNEL = "web"
CURRENCY = "CNY"
TIMEOUT_S = 2
# The longest delay from a payment to its `settle`.
SETTLE_MARGIN = timedelta(minutes=2)
# This must exceed the payment provider's shortest deadline.
TIME_TO_PAY_MIN = timedelta(minutes=2)
TIME_TO_PAY_ORDINARY = timedelta(minutes=15)

SCHEMA = """
CREATE TABLE IF NOT EXISTS products (sku TEXT PRIMARY KEY, cents INT, units INT CHECK (units >= 0), sale_only INT);
CREATE TABLE IF NOT EXISTS set_aside (promotion_id TEXT PRIMARY KEY, sku TEXT, units INT CHECK (units >= 0));
CREATE TABLE IF NOT EXISTS carts (cart_id TEXT PRIMARY KEY, pin TEXT, order_id TEXT);
CREATE TABLE IF NOT EXISTS cart_lines (
    cart_id TEXT, sku TEXT, quantity INT, promotion_id TEXT, total_cents INT, has_sale_price INT,
    PRIMARY KEY (cart_id, sku));
CREATE TABLE IF NOT EXISTS lost_sales (cart_id TEXT, sku TEXT, promotion_id TEXT);
-- A payment is `started`, then `queued` while its sale lines wait for qiang, then `settled`. Or it is a `duplicate`.
CREATE TABLE IF NOT EXISTS payments (payment_id TEXT PRIMARY KEY, cart_id TEXT, order_id TEXT, state TEXT, card TEXT);
-- `charged_cents` is after coupons and tax. Once the payment is settled, ship the `kept` units.
CREATE TABLE IF NOT EXISTS lines (
    payment_id TEXT, sku TEXT, quantity INT, promotion_id TEXT, total_cents INT, has_sale_price INT,
    charged_cents INT, in_stock INT DEFAULT 0, kept INT DEFAULT 0, PRIMARY KEY (payment_id, sku));
CREATE TABLE IF NOT EXISTS refunds (
    payment_id TEXT, sku TEXT, units INT, cents INT, reason TEXT, idempotency_key TEXT, paid INT);
"""

Db = sqlite3.Connection
Row = sqlite3.Row


@dataclass
class Offer:
    promotion_id: str | None
    cents: int
    has_sale_price: bool
    buyable: bool


@dataclass
class PaymentPage:
    """Open the provider's page with these values."""

    payment_id: str
    cents: int
    deadline: datetime


class Shop:
    def __init__(self, path: str, client: qiang.Client, pay_refund: Callable[[str, int, str], None]) -> None:
        """`pay_refund` calls the payment provider with a payment's id, an amount and an idempotency key."""
        self.path = path
        self.qiang = client
        self.view = client.sales_view(CHANNEL)
        self.pay_refund = pay_refund
        with self.transaction() as db:
            db.executescript(SCHEMA)

    @contextlib.contextmanager
    def transaction(self) -> Iterator[Db]:
        """Locks the database, so never call qiang inside it."""
        with contextlib.closing(sqlite3.connect(self.path, timeout=30)) as db, db:
            db.row_factory = Row
            db.execute("BEGIN IMMEDIATE")
            yield db

    # Product pages and the cart. They only read the view, so they never wait for qiang.

    def offer(self, db: Db, sku: str, skipped: Collection[str] = ()) -> Offer:
        product = one(db, "SELECT * FROM products WHERE sku = ?", sku)
        offers = []
        for sale in self.view.sales(sku):
            applies = sale.buyable if product["sale_only"] else sale.price and sale.price_state == "promotion"
            if applies and sale.currency in (CURRENCY, None) and units_set_aside(db, sale.promotion_id, sku):
                cents = sale.price.promotion_cents if sale.price else product["cents"]
                if cents <= product["cents"] and sale.promotion_id not in skipped:
                    offers.append(Offer(sale.promotion_id, cents, bool(sale.price), bool(sale.buyable)))

        usual = Offer(None, product["cents"], False, not product["sale_only"])
        return min(offers, key=lambda it: (not it.buyable, it.cents), default=usual)

    def give_todays_offer(self, db: Db, cart_id: str, sku: str) -> None:
        lost = rows(db, "SELECT promotion_id FROM lost_sales WHERE cart_id = ? AND sku = ?", cart_id, sku)
        offer = self.offer(db, sku, skipped=[it["promotion_id"] for it in lost])
        db.execute(
            """UPDATE cart_lines SET promotion_id = ?, total_cents = quantity * ?, has_sale_price = ?
            WHERE cart_id = ? AND sku = ?""",
            (offer.promotion_id, offer.cents, offer.has_sale_price, cart_id, sku),
        )

    def correct(self, db: Db, line: Row, units: int) -> None:
        """The buyer can have only this many units at the line's price."""
        if 0 < units < line["quantity"]:
            resize(db, line["cart_id"], line["sku"], units)
        else:
            self.give_todays_offer(db, line["cart_id"], line["sku"])

    def new_cart(self, pin: str) -> str:
        with self.transaction() as db:
            db.execute("INSERT INTO carts VALUES (?, ?, ?)", (cart_id := new_id(), pin, new_id()))
        return cart_id

    def set_quantity(self, cart_id: str, sku: str, quantity: int) -> None:
        """Only a new line gets today's offer. The others keep their promotion and their price."""
        with self.transaction() as db:
            if not resize(db, cart_id, sku, quantity):
                db.execute("INSERT INTO cart_lines (cart_id, sku, quantity) VALUES (?, ?, ?)", (cart_id, sku, quantity))
                db.execute("DELETE FROM lost_sales WHERE cart_id = ? AND sku = ?", (cart_id, sku))
                self.give_todays_offer(db, cart_id, sku)
            db.execute("DELETE FROM cart_lines WHERE cart_id = ? AND quantity <= 0", (cart_id,))

    def decline_sale(self, cart_id: str, sku: str) -> None:
        """The buyer has reached a limit, and buys the line without its sale."""
        with self.transaction() as db:
            lose_sale(db, cart_id, sku)
            self.give_todays_offer(db, cart_id, sku)

    def show_cart(self, cart_id: str) -> list[Row]:
        with self.transaction() as db:
            for line in cart_lines(db, cart_id):
                if not line["promotion_id"]:
                    self.give_todays_offer(db, cart_id, line["sku"])
            return cart_lines(db, cart_id)

    # The checkout.

    def check_out(self, cart_id: str, ip: str, percent_off: int = 0) -> PaymentPage | str:
        """Returns the payment page, or the reason to show the cart again. `percent_off` is a coupon."""
        with self.transaction() as db:
            cart = one(db, "SELECT * FROM carts WHERE cart_id = ?", cart_id)
            lines = cart_lines(db, cart_id)
            if reason := self.check_cart(db, cart, lines):
                return reason

        deadline = datetime.now(UTC) + TIME_TO_PAY_ORDINARY
        if items := [sale_line(line) for line in lines if line["promotion_id"]]:
            result = self.reserve(cart, ip, items)
            if isinstance(result, str):
                return result
            if isinstance(result, qiang.Refusal):
                return self.handle_refusal(cart, ip, result)
            deadline = max(result.pay_by - SETTLE_MARGIN, datetime.now(UTC) + TIME_TO_PAY_MIN)
        else:
            # This releases the units of an earlier checkout. Ordinary goods do not wait for it.
            threading.Thread(target=self.reserve, args=(cart, ip, [])).start()
        return self.start_payment(cart, lines, percent_off, deadline)

    def reserve(self, cart: Row, ip: str, items: list[qiang.Line]) -> qiang.Granted | qiang.Refusal | str:
        order_id, pin = cart["order_id"], cart["pin"]
        try:
            return self.qiang.reserve(
                order_id=order_id, pin=pin, ip=ip, channel=CHANNEL, items=items, keys={"card": order_id}
            )
        except qiang.ApiError as error:
            logging.error("cannot reserve order %s, and a retry cannot help: %s", order_id, error)
            return error.code
        except qiang.QiangError:
            return "unavailable"

    def check_cart(self, db: Db, cart: Row, lines: list[Row]) -> str | None:
        if is_final(db, cart["order_id"]):
            return "order_confirmed"
        for line in lines:
            product = one(db, "SELECT * FROM products WHERE sku = ?", line["sku"])
            if not line["promotion_id"] and (product["sale_only"] or product["units"] < line["quantity"]):
                return "out_of_stock"

            left = units_set_aside(db, line["promotion_id"], line["sku"])
            if line["promotion_id"] and left < line["quantity"]:
                self.correct(db, line, left)
                return "sold_out"

            usual_total = line["quantity"] * product["cents"]
            if not line["has_sale_price"] and line["total_cents"] != usual_total:
                update = "UPDATE cart_lines SET total_cents = ? WHERE cart_id = ? AND sku = ?"
                db.execute(update, (usual_total, cart["cart_id"], line["sku"]))
                return "price_changed"
            if line["total_cents"] > usual_total:
                self.give_todays_offer(db, cart["cart_id"], line["sku"])
                return "price_changed"
        return None if lines else "empty_cart"

    def handle_refusal(self, cart: Row, ip: str, refusal: qiang.Refusal) -> str:
        order = refusal.order
        held = {it.promotion_id: it.quantity for it in order.items} if order and order.state == "held" else {}
        own_units = held.pop(refusal.promotion_id or "", 0)
        units = 0 if refusal.code in ("price_changed", "sku_mismatch") else own_units + (refusal.remaining or 0)

        with self.transaction() as db:
            if is_final(db, cart["order_id"]):
                return "order_confirmed"
            if refusal.code in ("order_returned", "order_confirmed", "order_mismatch"):
                db.execute("UPDATE carts SET order_id = ? WHERE order_id = ?", (new_id(), cart["order_id"]))

            for line in cart_lines(db, cart["cart_id"]):
                is_refused = line["promotion_id"] == refusal.promotion_id
                if is_refused and not units and refusal.code in ("sku_mismatch", "ended", "deleted"):
                    lose_sale(db, cart["cart_id"], line["sku"])
                if line["promotion_id"] not in held:
                    self.correct(db, line, units if is_refused else 0)

        if own_units and refusal.code == "price_changed":
            # Held units keep their old price, so release them. The order keeps its other units.
            self.reserve(cart, ip, [qiang.Line(*it) for it in held.items()])
        return refusal.code

    def start_payment(self, cart: Row, lines: list[Row], percent_off: int, deadline: datetime) -> PaymentPage | str:
        """Copies the granted lines, because the cart may change while the payment page is open."""
        page = PaymentPage(new_id(), 0, deadline)
        with self.transaction() as db:
            if is_final(db, cart["order_id"]):
                return "order_confirmed"
            payment = (page.payment_id, cart["cart_id"], cart["order_id"])
            db.execute("INSERT INTO payments VALUES (?, ?, ?, 'started', NULL)", payment)

            for line in lines:
                charged = line["total_cents"] * (100 - percent_off) // 100
                page.cents += charged
                db.execute(
                    """INSERT INTO lines VALUES
                    (:payment_id, :sku, :quantity, :promotion_id, :total_cents, :has_sale_price, :charged, 0, 0)""",
                    dict(line, payment_id=page.payment_id, charged=charged),
                )
        return page

    # Payments and refunds.

    def record_payment(self, payment_id: str, card: str) -> None:
        """The payment provider's callback. It may be repeated."""
        with self.transaction() as db:
            payment = one(db, "SELECT * FROM payments WHERE payment_id = ?", payment_id)
            if payment["state"] != "started":
                return
            lines = rows(db, "SELECT * FROM lines WHERE payment_id = ?", payment_id)
            state = "queued" if any(line["promotion_id"] for line in lines) else "settled"
            if is_final(db, payment["order_id"]):
                state = "duplicate"
            db.execute("UPDATE payments SET state = ?, card = ? WHERE payment_id = ?", (state, card, payment_id))

            for line in lines:
                if state == "duplicate":
                    refund(db, line, 0, line["charged_cents"], "second_payment")
                elif not take_stock(db, line):
                    refund(db, line, 0, line["charged_cents"], "out_of_stock")

    def settle(self, payment: Row) -> None:
        payment_id = payment["payment_id"]
        with self.transaction() as db:
            lines = rows(db, "SELECT * FROM lines WHERE payment_id = ? AND in_stock", payment_id)
        paid = {line["promotion_id"]: line for line in lines if line["promotion_id"]}
        items = [sale_line(line) for line in paid.values()]
        result = self.qiang.settle(payment["order_id"], items, keys={"card": payment["card"]}) if items else None
        if not items:
            self.qiang.cancel(payment["order_id"], reason="stock")

        with self.transaction() as db:
            update = "UPDATE payments SET state = 'settled' WHERE payment_id = ? AND state = 'queued'"
            is_first_result = db.execute(update, (payment_id,)).rowcount
            if result and is_first_result:
                for unsold in result.unsold:
                    line = paid[unsold.promotion_id]
                    reason = result.unsold_reasons.get(unsold.promotion_id, "unsold")
                    refund(db, line, unsold.quantity, paid_for(line, unsold), reason)

    def settle_payments(self) -> None:
        """Call it several times a second, from one worker. A job that fails stays in its table."""
        with self.transaction() as db:
            queued = rows(db, "SELECT * FROM payments WHERE state = 'queued'")
        for payment in queued:
            try:
                self.settle(payment)
            except qiang.QiangError as error:
                # An ApiError, such as order_not_found, needs a person.
                level = logging.ERROR if isinstance(error, qiang.ApiError) else logging.WARNING
                logging.log(level, "cannot settle order %s yet: %s", payment["order_id"], error)

    def pay_refunds(self) -> None:
        """Call it in the same way from a second worker, so that refunds never wait for qiang."""
        with self.transaction() as db:
            due = rows(db, "SELECT * FROM refunds WHERE NOT paid")
        for it in due:
            try:
                self.pay_refund(it["payment_id"], it["cents"], it["idempotency_key"])
            except Exception:
                logging.exception("cannot refund payment %s yet", it["payment_id"])
                continue
            with self.transaction() as db:
                db.execute("UPDATE refunds SET paid = 1 WHERE idempotency_key = ?", (it["idempotency_key"],))

    def take_back(self, payment_id: str, sku: str) -> None:
        """The buyer returns a line. qiang is not involved."""
        with self.transaction() as db:
            line = one(db, "SELECT * FROM lines WHERE payment_id = ? AND sku = ?", payment_id, sku)
            if line["kept"]:
                refund(db, line, line["kept"], line["charged_cents"], "returned")

    # What staff do before and after a sale.

    def set_aside(self, promotion_id: str, sku: str, units: int) -> None:
        """Call it before you create the sale in qiang, and before you add units there."""
        with self.transaction() as db:
            db.execute("UPDATE products SET units = units - ? WHERE sku = ?", (units, sku))
            db.execute("INSERT OR IGNORE INTO set_aside VALUES (?, ?, 0)", (promotion_id, sku))
            update = "UPDATE set_aside SET units = units + ? WHERE promotion_id = ? AND sku = ?"
            if not db.execute(update, (units, promotion_id, sku)).rowcount:
                raise ValueError(f"the sale {promotion_id} already has another SKU")

    def close_sale(self, staff: qiang.Client, promotion_id: str) -> bool:
        """`staff` has the role `merchandiser`. Repeat the call until it returns True, also after an error."""
        # 1. Wait.
        sale = find_sale(staff, promotion_id)
        if (sale and (sale.state not in ("ended", "deleted") or sale.held)) or self.has_queued(promotion_id):
            return False

        # 2. Remove the remaining units from qiang, and read again.
        if sale and sale.state == "ended" and sale.remaining:
            staff.change_promotion(promotion_id, add_quantity=-sale.remaining, expected_version=sale.version)
            return self.close_sale(staff, promotion_id)

        # 3. Move the shop's own count to the ordinary stock.
        with self.transaction() as db:
            for left in rows(db, "SELECT * FROM set_aside WHERE promotion_id = ?", promotion_id):
                db.execute("UPDATE products SET units = units + ? WHERE sku = ?", (left["units"], left["sku"]))
            db.execute("DELETE FROM set_aside WHERE promotion_id = ?", (promotion_id,))
        return True

    def has_queued(self, promotion_id: str) -> bool:
        with self.transaction() as db:
            queued = "SELECT 1 FROM payments JOIN lines USING (payment_id) WHERE state = 'queued' AND promotion_id = ?"
            return bool(rows(db, queued, promotion_id))


def sale_line(line: Row) -> qiang.Line:
    total_cents, currency = (line["total_cents"], CURRENCY) if line["has_sale_price"] else (None, None)
    return qiang.Line(line["promotion_id"], line["quantity"], total_cents, currency, sku_ids=(line["sku"],))


def paid_for(line: Row, unsold: qiang.Line) -> int:
    """The part of the line's charge that the buyer has paid for `unsold`."""
    if unsold.total_cents is None:
        return int(line["charged_cents"] * unsold.quantity // line["quantity"])
    return int(line["charged_cents"] * unsold.total_cents // max(line["total_cents"], 1))


def take_stock(db: Db, line: Row) -> bool:
    """A sale line takes its units from those that are set aside, and any other line from the ordinary stock."""
    stock = "set_aside" if line["promotion_id"] else "products"
    which = "promotion_id = :promotion_id" if line["promotion_id"] else "sku = :sku"
    update = f"UPDATE {stock} SET units = units - :quantity WHERE {which} AND units >= :quantity"
    if not db.execute(update, dict(line)).rowcount:
        return False
    key = (line["payment_id"], line["sku"])
    db.execute("UPDATE lines SET in_stock = 1, kept = quantity WHERE payment_id = ? AND sku = ?", key)
    return True


def refund(db: Db, line: Row, units: int, cents: int, reason: str) -> None:
    """Takes units out of a line, and queues a refund. A line never gives back more than it still has."""
    key = (line["payment_id"], line["sku"])
    units = min(units, one(db, "SELECT kept FROM lines WHERE payment_id = ? AND sku = ?", *key)[0])
    db.execute("UPDATE lines SET kept = kept - ? WHERE payment_id = ? AND sku = ?", (units, *key))
    # An ordinary line has no stock that is set aside, and neither has a sale that is closed.
    put_back = "UPDATE set_aside SET units = units + ? WHERE promotion_id = ? AND sku = ?"
    if not db.execute(put_back, (units, line["promotion_id"], line["sku"])).rowcount:
        db.execute("UPDATE products SET units = units + ? WHERE sku = ?", (units, line["sku"]))

    refunded = one(db, "SELECT coalesce(sum(cents), 0) FROM refunds WHERE payment_id = ? AND sku = ?", *key)[0]
    if cents := min(cents, line["charged_cents"] - refunded):
        db.execute("INSERT INTO refunds VALUES (?, ?, ?, ?, ?, ?, 0)", (*key, units, cents, reason, new_id()))


def cart_lines(db: Db, cart_id: str) -> list[Row]:
    return rows(db, "SELECT * FROM cart_lines WHERE cart_id = ?", cart_id)


def resize(db: Db, cart_id: str, sku: str, quantity: int) -> bool:
    """Keeps the line's price for each unit. Returns False if the cart has no such line."""
    update = """UPDATE cart_lines SET quantity = ?, total_cents = total_cents / quantity * ?
        WHERE cart_id = ? AND sku = ?"""
    return bool(db.execute(update, (quantity, quantity, cart_id, sku)).rowcount)


def lose_sale(db: Db, cart_id: str, sku: str) -> None:
    """The line never gets its current sale again, even if the view still shows it."""
    current = "SELECT cart_id, sku, promotion_id FROM cart_lines WHERE cart_id = ? AND sku = ?"
    db.execute(f"INSERT INTO lost_sales {current}", (cart_id, sku))


def units_set_aside(db: Db, promotion_id: str | None, sku: str) -> int:
    return int(one(db, "SELECT total(units) FROM set_aside WHERE promotion_id = ? AND sku = ?", promotion_id, sku)[0])


def is_final(db: Db, order_id: str) -> bool:
    return bool(rows(db, "SELECT 1 FROM payments WHERE order_id = ? AND state != 'started'", order_id))


def find_sale(client: qiang.Client, promotion_id: str) -> qiang.Promotion | None:
    try:
        return client.get_promotion(promotion_id)
    except qiang.ApiError as error:
        if error.code == "promotion_not_found":
            return None
        raise


def rows(db: Db, query: str, *values: object) -> list[Row]:
    return db.execute(query, values).fetchall()


def one(db: Db, query: str, *values: object) -> Row:
    (row,) = rows(db, query, *values)
    return row


def new_id() -> str:
    return uuid.uuid4().hex


def main(node: str, database: str) -> None:
    """A new buyer buys two watches from the guide's sale."""
    with qiang.Client([node], token=os.environ.get("QIANG_TOKEN"), timeout=TIMEOUT_S) as client:
        shop = Shop(database, client, pay_refund=lambda payment_id, cents, key: print("refunded", cents))
        with shop.transaction() as db:
            is_new = db.execute("INSERT OR IGNORE INTO products VALUES ('steel-watch', 129900, 500, 0)").rowcount
        if is_new:
            shop.set_aside("watch", "steel-watch", 100)
        shop.view.wait_until_fresh(10)

        cart_id = shop.new_cart(pin=new_id())
        shop.set_quantity(cart_id, "steel-watch", 2)
        page = shop.check_out(cart_id, ip="203.0.113.9")
        if isinstance(page, str):
            sys.exit(f"the checkout was refused: {page}")

        shop.record_payment(page.payment_id, card=new_id())
        while shop.has_queued("watch"):
            shop.settle_payments()
            time.sleep(0.1)
        shop.pay_refunds()
        with shop.transaction() as db:
            line = one(db, "SELECT * FROM lines WHERE payment_id = ?", page.payment_id)
        print(f"charged {page.cents}, ship {line['kept']} of {line['sku']}")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit("usage: minimal_shop.py http://127.0.0.1:7400 shop.db")
    main(sys.argv[1], sys.argv[2])
