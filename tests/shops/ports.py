"""Scenarios for the checkout in PHP (docs/guides/checkout-php.md) and in Java (examples/java).

Usage: ports.py php|java NODE PORT COMMAND...

COMMAND serves the shop's functions on PORT, with an empty database. It reaches the node through
$SHOP_QIANG_NODES, where a scenario can break the network. $ADMIN_TOKEN is the staff's token.
"""

import asyncio
import contextlib
import itertools
import os
import signal
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import aiohttp
import qiang

from network import Network

SCHEMA = Path(__file__).parents[2] / "examples/java/schema.sql"
TABLES = ("products", "sales", "order_counters", "orders", "payments", "refunds")
IP = "203.0.113.9"
STOCK = 20
PRICE = 100
WITHIN_S = 60
RACE_ROUNDS = 4
# Racing calls pause before each statement, so that their statements alternate.
RACE_PAUSE_MS = 10

Json = Any
Call = tuple[object, ...]


def check(found: object, *expected: object) -> None:
    assert found in expected, f"expected {' or '.join(map(repr, expected))}, but found {found!r}"


async def until(what: str, condition: Callable[[], Awaitable[object]]) -> None:
    deadline = time.monotonic() + WITHIN_S
    while not await condition():
        assert time.monotonic() < deadline, f"timed out until {what}"
        await asyncio.sleep(0.05)


@dataclass(frozen=True)
class Books:
    """The units to ship, the refunded money, and the units that qiang holds."""

    kept: int = 0
    refunded_cents: int = 0
    held: int = 0


@dataclass
class Shop:
    session: aiohttp.ClientSession
    url: str
    staff: qiang.AsyncClient
    network: Network

    async def attempt(self, function: object, *arguments: object, crash_at: int = 0, pause_ms: int = 0) -> Json:
        """The output has `result` and `logged`, or qiang's `error`, or `crashed`."""
        body = {"function": function, "crash_at": crash_at, "pause_ms": pause_ms, "arguments": arguments}
        async with self.session.post(self.url, json=body) as response:
            text = await response.text()
            assert text.startswith("{"), f"{function}{arguments} has failed: {text}"
            return await response.json(content_type=None)

    async def call(self, function: object, *arguments: object, pause_ms: int = 0) -> Json:
        """The shop waits only briefly for qiang, so a busy machine may need several attempts."""
        deadline = time.monotonic() + WITHIN_S
        while "error" in (output := await self.attempt(function, *arguments, pause_ms=pause_ms)):
            assert time.monotonic() < deadline, output
            await asyncio.sleep(0.05)
        return output["result"]

    async def race(self, *calls: Call) -> list[Json]:
        return await asyncio.gather(*(self.call(*call, pause_ms=RACE_PAUSE_MS) for call in calls))

    async def column(self, query: str) -> list[str]:
        return [str(value) for value in await self.call("column", query)]

    async def number(self, query: str) -> int:
        return sum(map(int, await self.column(query)))

    @contextlib.contextmanager
    def fault(self, name: str) -> Iterator[None]:
        """Sets a flag of the network. Afterwards, the shop starts with new connections."""
        if name == "is_down":
            self.network.cut()
        setattr(self.network, name, True)
        yield
        self.network.cut()
        self.network.is_down = False
        setattr(self.network, name, False)


@dataclass
class Sale:
    """A scenario's own sale. Its product has the same id."""

    shop: Shop
    id: str

    async def open(self, units: int = 10, **terms: Any) -> None:
        await self.shop.call("execute", f"INSERT INTO products VALUES ('{self.id}', {STOCK})")
        await self.shop.call("set_aside", self.id, self.id, units)
        terms = {"price": qiang.Price(PRICE, PRICE, "CNY"), "limits": qiang.Limits(per_pin=2)} | terms
        await self.shop.staff.create_promotion(self.id, quantity=units, sku_ids=[self.id], **terms)

    async def change(self, **patch: Any) -> None:
        await self.shop.staff.merge_promotion(self.id, **patch)

    async def end(self) -> None:
        await self.change(ends_at=datetime.now(UTC).isoformat())

    async def expire(self) -> None:
        """Waits for the holds of a sale with a short timeout, and makes later holds last."""

        async def has_expired() -> bool:
            return not await self.held()

        await until("the holds expire", has_expired)
        await self.change(payment_timeout_ms=600_000)

    async def held(self) -> int:
        return (await self.shop.staff.get_promotion(self.id)).held

    def click(self, pin: str = "ann", quantity: int = 2, unit_cents: int = PRICE) -> Call:
        return ("buy", pin, IP, self.id, self.id, quantity, unit_cents)

    async def buy(self, pin: str = "ann", quantity: int = 2, unit_cents: int = PRICE) -> Json:
        """She follows the shop's pages, until she sees a payment page or a refusal."""
        for _ in range(3):
            result = await self.shop.call(*self.click(pin, quantity, unit_cents))
            if result.get("code") == "unpaid_order":
                return await self.shop.call("pay", pin, IP, result["order_id"])
            if result.get("code") != "try_again":
                return result
        raise AssertionError(f"{pin} is asked to try again for ever")

    async def lose_answer(self, quantity: int) -> None:
        with self.shop.fault("loses_responses"):

            async def is_held() -> bool:
                assert "error" in await self.shop.attempt(*self.click(quantity=quantity))
                return await self.held() == quantity

            await until("the lost attempt holds its units", is_held)

    def notice(self, page: Json, payment: str = "a") -> Call:
        return ("record_payment", page["order_id"], f"{self.id}/{page['order_id']}/{payment}", page["cents"])

    async def pay(self, page: Json, payment: str = "a") -> None:
        await self.shop.call(*self.notice(page, payment))

    async def settle(self) -> None:
        async def is_settled() -> bool:
            await self.shop.race(("settle_payments",), ("settle_payments",))
            return "paid" not in await self.states()

        await until("every payment is settled", is_settled)

    async def states(self) -> list[str]:
        return await self.shop.column(f"SELECT state FROM orders WHERE sale_id = '{self.id}' ORDER BY state")

    async def refunds(self, column: str) -> list[str]:
        return await self.shop.column(f"SELECT {column} FROM refunds WHERE payment_id LIKE '{self.id}/%'")

    async def stock(self, table: str) -> int:
        return await self.shop.number(f"SELECT units FROM {table} WHERE sku = '{self.id}'")

    async def ends_with(self, *expected: Books) -> None:
        await self.settle()
        kept = await self.shop.number(f"SELECT kept FROM orders WHERE sale_id = '{self.id}' AND state = 'settled'")
        check(await self.stock("products") + await self.stock("sales") + kept, STOCK)
        check(Books(kept, sum(map(int, await self.refunds("cents"))), await self.held()), *expected)


# Purchases and refusals.


async def a_purchase_takes_the_units_that_are_set_aside(sale: Sale) -> None:
    await sale.open()
    page = await sale.buy()
    pay_by = (await sale.shop.staff.get_order(page["order_id"])).pay_by
    assert pay_by
    check((page["cents"], page["deadline"], page["outlives_hold"]), (200, int(pay_by.timestamp()) - 120, False))

    again = await sale.shop.call(*sale.click(quantity=1))
    check((again["code"], again["order_id"]), ("unpaid_order", page["order_id"]))
    check((await sale.shop.call("pay", "bob", IP, page["order_id"]))["code"], "not_unpaid")
    check(await sale.shop.call("cancel", "bob", page["order_id"]), False)
    check(await sale.shop.call("pay", "ann", IP, page["order_id"]), page)

    await sale.pay(page)
    check(await sale.shop.call("cancel", "ann", page["order_id"]), False)
    await sale.ends_with(Books(kept=2))
    check(await sale.stock("sales"), 8)
    check((await sale.buy())["code"], "pin_limit")


async def a_refusal_writes_nothing(sale: Sale) -> None:
    await sale.open(units=3)
    await sale.buy("bob")
    rows = [await sale.shop.number(f"SELECT count(*) FROM {table}") for table in TABLES]

    refusal = await sale.buy()
    check((refusal["code"], refusal["remaining"]), ("sold_out", 1))
    check((await sale.buy(quantity=3))["code"], "pin_limit")
    check((await sale.buy(quantity=1, unit_cents=1))["code"], "price_changed")
    check((await sale.buy(quantity=0))["code"], "invalid_request")
    check((await sale.shop.call("buy", "ann", IP, sale.id, "gold", 1, PRICE))["code"], "sold_out")
    await sale.change(sku_ids=["cable"])
    check((await sale.buy(quantity=1))["code"], "sku_mismatch")
    check([await sale.shop.number(f"SELECT count(*) FROM {table}") for table in TABLES], rows)


async def a_rate_limit_after_the_sell_out_reads_as_sold_out(sale: Sale) -> None:
    await sale.open(units=2, rate=qiang.Rate(window_ms=3_600_000, attempts=1))
    await sale.buy("bob")
    for _ in range(3):
        check((await sale.buy())["code"], "sold_out")


async def only_a_running_sale_with_a_price_and_units_gets_a_button(sale: Sale) -> None:
    staff, price = sale.shop.staff, qiang.Price(PRICE, PRICE, "CNY")
    others: dict[str, dict[str, Any]] = {
        "unpriced": {},
        "foreign": {"price": qiang.Price(PRICE, PRICE, "USD")},
        "later": {"price": price, "starts_at": datetime(2099, 1, 1, tzinfo=UTC)},
    }
    for sale_id, terms in others.items():
        await sale.shop.call("execute", f"INSERT INTO sales VALUES ('{sale_id}', '{sale.id}', 5)")
        await staff.create_promotion(sale_id, quantity=5, sku_ids=[sale.id], **terms)
    await staff.create_promotion("not-set-aside", quantity=5, sku_ids=[sale.id], price=price)
    await sale.open(units=2)

    # She holds the last units. The new price shows that the view has seen the sell-out.
    await sale.buy()
    await sale.change(price={"promotion_cents": 90})

    async def is_offered() -> bool:
        return bool(await sale.shop.call("buttons", sale.id) == {sale.id: 90})

    await until("only the sold-out sale is offered", is_offered)


async def a_page_that_outlives_the_hold_says_so(sale: Sale) -> None:
    await sale.open(payment_timeout_ms=180_000)
    start = int(time.time())
    page = await sale.buy()
    check((page["outlives_hold"], page["deadline"] >= start + 120), (True, True))


async def a_cancel_frees_her_limit_and_a_deleted_order_keeps_its_number(sale: Sale) -> None:
    await sale.open()
    numbers = set()
    for _ in range(3):
        page = await sale.buy()
        numbers.add(page["order_id"])
        await sale.shop.call("cancel", "ann", page["order_id"])
        await sale.shop.call("execute", f"DELETE FROM orders WHERE sale_id = '{sale.id}'")
    check(len(numbers), 3)

    await sale.pay(page)
    await sale.ends_with(Books(refunded_cents=200))


async def units_that_staff_add_only_in_qiang_are_not_shipped(sale: Sale) -> None:
    await sale.open(units=2)
    await sale.change(add_quantity=10)
    for page in [await sale.buy("ann"), await sale.buy("bob")]:
        await sale.pay(page)
    await sale.ends_with(Books(kept=2, refunded_cents=200))
    check(await sale.refunds("reason"), ["out_of_stock"])
    check((await sale.buy("cai"))["code"], "sold_out")


# Lost answers, outages and crashes.


async def she_finds_the_last_units_again_after_a_lost_answer(sale: Sale) -> None:
    await sale.open(units=2)
    await sale.lose_answer(quantity=2)
    check(await sale.states(), [])
    await sale.pay(await sale.buy())
    await sale.ends_with(Books(kept=2))
    check((await sale.shop.staff.get_promotion(sale.id)).granted, 2)


async def a_lost_answer_does_not_block_another_quantity(sale: Sale) -> None:
    await sale.open()
    await sale.lose_answer(quantity=1)
    await sale.pay(await sale.shop.call(*sale.click(quantity=2)))
    await sale.ends_with(Books(kept=2))


async def a_lost_answer_does_not_block_a_lower_price(sale: Sale) -> None:
    await sale.open()
    await sale.lose_answer(quantity=2)
    await sale.change(price={"promotion_cents": 50})
    await sale.pay(await sale.buy(unit_cents=50))
    await sale.ends_with(Books(kept=2))


async def an_outage_neither_cancels_nor_refunds(sale: Sale) -> None:
    await sale.open()
    paid, unpaid = await sale.buy("ann"), await sale.buy("bob")
    with sale.shop.fault("is_down"):
        await sale.pay(paid)
        outputs = await asyncio.gather(
            sale.shop.attempt(*sale.click("cai")),
            sale.shop.attempt("cancel", "bob", unpaid["order_id"]),
            sale.shop.attempt("close_sale", sale.id),
            sale.shop.attempt("settle_payments"),
        )
    check(["error" in output for output in outputs], [True, True, True, False])
    check(await sale.states(), ["paid", "unpaid"])
    await sale.ends_with(Books(kept=2, held=2))


async def crash_everywhere(sale: Sale, prepare: Callable[[Sale], Awaitable[Call]], expected: Books) -> None:
    """Crashes a call before each statement and commit in turn, and then repeats it."""
    for step in itertools.count(1):
        own = Sale(sale.shop, f"{sale.id}-{step}")
        await own.open()
        call = await prepare(own)
        has_crashed = "crashed" in await own.shop.attempt(*call, crash_at=step)

        if call[0] == "buy":
            await own.pay(await own.buy())
        else:
            await own.shop.call(*call)
        await own.ends_with(expected)
        if not has_crashed:
            assert step > 3, "the shop has not crashed"
            return


async def a_click_survives_a_crash(sale: Sale) -> None:
    async def prepare(own: Sale) -> Call:
        return own.click()

    await crash_everywhere(sale, prepare, Books(kept=2))


async def giving_up_a_lost_attempt_survives_a_crash(sale: Sale) -> None:
    async def prepare(own: Sale) -> Call:
        # Without its rows, a hold looks like one whose answer was lost.
        await own.buy(quantity=1)
        for table in ("orders", "order_counters"):
            await own.shop.call("execute", f"DELETE FROM {table} WHERE sale_id = '{own.id}'")
        return own.click()

    await crash_everywhere(sale, prepare, Books(kept=2))


async def a_notice_survives_a_crash(sale: Sale) -> None:
    async def prepare(own: Sale) -> Call:
        page = await own.buy()
        await own.pay(page)
        return own.notice(page, "b")

    await crash_everywhere(sale, prepare, Books(kept=2, refunded_cents=200))


async def a_settle_survives_a_crash(sale: Sale) -> None:
    async def prepare(own: Sale) -> Call:
        await own.pay(await own.buy())
        return ("settle_payments",)

    await crash_everywhere(sale, prepare, Books(kept=2))


async def a_close_survives_a_crash(sale: Sale) -> None:
    async def prepare(own: Sale) -> Call:
        await own.end()
        return ("close_sale", own.id)

    await crash_everywhere(sale, prepare, Books())


async def an_order_that_qiang_has_lost_needs_a_person_or_can_be_cancelled(sale: Sale) -> None:
    await sale.open()
    for order_id, pin in ("lost-paid", "bob"), ("lost-unpaid", "cai"):
        row = f"'{order_id}', '{pin}', '{sale.id}', '{sale.id}', 1, {PRICE}, 'unpaid', NULL, 0"
        await sale.shop.call("execute", f"INSERT INTO orders VALUES ({row})")
    check(await sale.shop.call("cancel", "cai", "lost-unpaid"), True)
    await sale.pay({"order_id": "lost-paid", "cents": PRICE})
    await sale.pay(await sale.buy())

    async def is_reported() -> bool:
        logged = str((await sale.shop.attempt("settle_payments"))["logged"])
        return "needs a person" in logged and await sale.states() == ["cancelled", "paid", "settled"]

    await until("the lost order is reported, and the other one is settled", is_reported)
    await sale.shop.call("execute", "DELETE FROM orders WHERE order_id = 'lost-paid'")
    await sale.ends_with(Books(kept=2))


async def a_settle_that_qiang_rejects_needs_a_person(sale: Sale) -> None:
    # An empty id gets the status 400.
    row = f"'rejected', 'bob', '', '{sale.id}', 1, {PRICE}, 'paid', 'rejected', 0"
    await sale.shop.call("execute", f"INSERT INTO orders VALUES ({row})")

    async def is_reported() -> bool:
        logged = str((await sale.shop.attempt("settle_payments"))["logged"])
        is_rejected = "invalid_request" in logged
        assert not is_rejected or "needs a person" in logged, logged
        return is_rejected

    await until("qiang rejects the settle", is_reported)
    await sale.shop.call("execute", "DELETE FROM orders WHERE order_id = 'rejected'")


# Unusual payments.


async def a_late_payment_is_sold_while_units_are_free(sale: Sale) -> None:
    await sale.open(payment_timeout_ms=1000)
    page = await sale.buy()
    await sale.expire()
    await sale.pay(page)
    await sale.ends_with(Books(kept=2))


async def a_late_payment_gets_only_the_units_that_a_punctual_buyer_leaves(sale: Sale) -> None:
    await sale.open(units=3, payment_timeout_ms=1000)
    late = await sale.buy("ann")
    await sale.expire()
    punctual = await sale.buy("bob")
    await sale.pay(late)
    await sale.settle()
    await sale.pay(punctual)
    await sale.ends_with(Books(kept=3, refunded_cents=100))
    check(await sale.refunds("payment_id"), [sale.notice(late)[2]])


async def pay_holds_an_expired_order_again(sale: Sale) -> None:
    await sale.open(payment_timeout_ms=1000)
    page = await sale.buy()
    await sale.expire()
    check((await sale.buy())["order_id"], page["order_id"])
    await sale.ends_with(Books(held=2))


async def a_wrong_amount_is_refunded(sale: Sale) -> None:
    await sale.open()
    await sale.pay(await sale.buy() | {"cents": 199})
    await sale.ends_with(Books(refunded_cents=199, held=2))


async def a_refunded_payment_pays_no_order_after_a_restore(sale: Sale) -> None:
    await sale.open()
    page = await sale.buy()
    for table in ("orders", "order_counters"):
        await sale.shop.call("execute", f"DELETE FROM {table} WHERE sale_id = '{sale.id}'")
    await sale.pay(page)
    check((await sale.buy())["order_id"], page["order_id"])
    await sale.pay(page)
    await sale.ends_with(Books(refunded_cents=200, held=2))


async def a_sale_closes_only_when_nothing_is_held_or_settling(sale: Sale) -> None:
    await sale.open(payment_timeout_ms=1000)
    settling, too_late = await sale.buy("ann"), await sale.buy("bob")
    await sale.expire()
    check(await sale.shop.call("close_sale", sale.id), False)
    held = await sale.buy("cai")
    await sale.end()
    check(await sale.shop.call("close_sale", sale.id), False)
    await sale.shop.call("cancel", "cai", held["order_id"])
    await sale.pay(settling)
    check(await sale.shop.call("close_sale", sale.id), False)

    await sale.settle()
    check(await sale.shop.call("close_sale", sale.id), True)
    check(await sale.stock("products"), STOCK - 2)
    check((await sale.buy("bob"))["code"], "sold_out")
    await sale.pay(too_late)
    await sale.ends_with(Books(kept=2, refunded_cents=200))
    check(await sale.shop.call("close_sale", "never-created"), True)


# Races.


async def three_clicks(sale: Sale) -> None:
    await sale.open()
    # The first order inserts her counter, and the second one raises it.
    for orders in (1, 2):
        results = await sale.shop.race(*[sale.click(quantity=1)] * 3)
        check(sorted(result.get("code", "page") for result in results), ["page", "unpaid_order", "unpaid_order"])
        await sale.pay(await sale.buy(quantity=1))
        await sale.ends_with(Books(kept=orders))


async def clicks_with_two_quantities(sale: Sale) -> None:
    await sale.open()
    results = await sale.shop.race(sale.click(quantity=2), sale.click(quantity=1))
    pages = [result for result in results if "code" not in result]
    page = pages[0] if pages else await sale.buy()
    check(await sale.held(), page["cents"] // PRICE)
    await sale.pay(page)
    await sale.ends_with(Books(kept=page["cents"] // PRICE))


async def first_orders_of_four_buyers(sale: Sale) -> None:
    await sale.open()
    await sale.shop.race(*(sale.click(pin) for pin in ("ann", "bob", "cai", "dan")))
    check(await sale.states(), ["unpaid"] * 4)


async def the_same_notice_twice(sale: Sale) -> None:
    await sale.open()
    notice = sale.notice(await sale.buy())
    await sale.shop.race(notice, notice)
    await sale.ends_with(Books(kept=2))


async def two_payments_whose_ids_differ_in_case(sale: Sale) -> None:
    await sale.open()
    page = await sale.buy()
    await sale.shop.race(sale.notice(page, "a"), sale.notice(page, "A"))
    await sale.ends_with(Books(kept=2, refunded_cents=200))


async def a_cancel_and_a_payment(sale: Sale) -> None:
    await sale.open()
    page = await sale.buy()
    is_cancelled, _, _ = await sale.shop.race(
        ("cancel", "ann", page["order_id"]), sale.notice(page), ("settle_payments",)
    )
    refunded = Books(refunded_cents=200)
    await sale.ends_with(refunded, refunded if is_cancelled else Books(kept=2))


async def two_closes(sale: Sale) -> None:
    await sale.open()
    await sale.end()
    check(await sale.shop.race(*[("close_sale", sale.id)] * 2), [True, True])
    await sale.ends_with(Books())
    check(await sale.stock("products"), STOCK)


# The steps that only the Java program has.


async def two_returns_refund_once(sale: Sale) -> None:
    await sale.open()
    page = await sale.buy()
    await sale.pay(page)
    check(await sale.shop.call("take_back", page["order_id"]), False)
    await sale.settle()
    check(sorted(await sale.shop.race(*[("take_back", page["order_id"])] * 2)), [False, True])
    await sale.ends_with(Books(refunded_cents=200))


async def a_refund_is_sent_until_the_provider_accepts_it(sale: Sale) -> None:
    await sale.open()
    notice = sale.notice({"order_id": "unknown", "cents": 70})
    await sale.shop.call(*notice)
    for is_up, is_sent in (0, False), (1, True), (1, False):
        check(f"{notice[2]} 70" in await sale.shop.call("send_refunds", is_up), is_sent)


async def a_chargeback_during_the_settle_stops_the_shipment(sale: Sale) -> None:
    await sale.open()
    notice = sale.notice(await sale.buy())
    await sale.shop.call(*notice)
    await sale.shop.race(("settle_payments",), ("record_chargeback", notice[2]))
    check(await sale.states(), ["charged_back"])


async def a_chargeback_before_or_during_the_notice_stops_the_shipment(sale: Sale) -> None:
    await sale.open()
    before, during = sale.notice(await sale.buy("ann")), sale.notice(await sale.buy("bob"))
    await sale.shop.call("record_chargeback", before[2])
    await sale.shop.call(*before)
    await sale.shop.race(during, ("record_chargeback", during[2]))
    await sale.ends_with(Books(held=4))


async def a_chargeback_stops_the_queued_refund_of_its_payment(sale: Sale) -> None:
    notices = [sale.notice({"order_id": "unknown", "cents": 70}, payment) for payment in "ab"]
    for notice in notices:
        await sale.shop.call(*notice)
    await sale.shop.call("record_chargeback", notices[0][2])
    sent = await sale.shop.call("send_refunds", 1)
    check([f"{notice[2]} 70" in sent for notice in notices], [False, True])


async def a_returned_unit_can_be_resold(sale: Sale) -> None:
    await sale.open()
    page = await sale.buy()
    await sale.pay(page)
    await sale.settle()
    for order_id, kept in (page["order_id"], 1), (page["order_id"], 2), ("purged", 0):
        await sale.shop.call("resell", order_id, sale.id, kept)
        check((await sale.shop.staff.get_promotion(sale.id)).confirmed, 1)


Scenario = Callable[[Sale], Awaitable[None]]

SCENARIOS: list[Scenario] = [
    a_purchase_takes_the_units_that_are_set_aside,
    a_refusal_writes_nothing,
    a_rate_limit_after_the_sell_out_reads_as_sold_out,
    only_a_running_sale_with_a_price_and_units_gets_a_button,
    a_page_that_outlives_the_hold_says_so,
    a_cancel_frees_her_limit_and_a_deleted_order_keeps_its_number,
    units_that_staff_add_only_in_qiang_are_not_shipped,
    she_finds_the_last_units_again_after_a_lost_answer,
    a_lost_answer_does_not_block_another_quantity,
    a_lost_answer_does_not_block_a_lower_price,
    an_outage_neither_cancels_nor_refunds,
    a_click_survives_a_crash,
    giving_up_a_lost_attempt_survives_a_crash,
    a_notice_survives_a_crash,
    a_settle_survives_a_crash,
    a_close_survives_a_crash,
    an_order_that_qiang_has_lost_needs_a_person_or_can_be_cancelled,
    a_settle_that_qiang_rejects_needs_a_person,
    a_late_payment_is_sold_while_units_are_free,
    a_late_payment_gets_only_the_units_that_a_punctual_buyer_leaves,
    pay_holds_an_expired_order_again,
    a_wrong_amount_is_refunded,
    a_refunded_payment_pays_no_order_after_a_restore,
    a_sale_closes_only_when_nothing_is_held_or_settling,
]
RACES: list[Scenario] = [
    three_clicks,
    clicks_with_two_quantities,
    first_orders_of_four_buyers,
    the_same_notice_twice,
    two_payments_whose_ids_differ_in_case,
    a_cancel_and_a_payment,
    two_closes,
]
ONLY_IN_JAVA: list[Scenario] = [
    two_returns_refund_once,
    a_refund_is_sent_until_the_provider_accepts_it,
    a_chargeback_during_the_settle_stops_the_shipment,
    a_chargeback_before_or_during_the_notice_stops_the_shipment,
    a_chargeback_stops_the_queued_refund_of_its_payment,
    a_returned_unit_can_be_resold,
]


async def play(shop: Shop, scenarios: list[Scenario]) -> None:
    async def is_listening() -> bool:
        with contextlib.suppress(aiohttp.ClientConnectionError):
            return await shop.number("SELECT 1") == 1
        return False

    await until("the shop listens", is_listening)
    for statement in SCHEMA.read_text().split(";")[:-1]:
        lines = (line for line in statement.splitlines() if not line.startswith("--"))
        await shop.call("execute", " ".join(lines))

    for number, scenario in enumerate(scenarios):
        print(scenario.__name__, flush=True)
        await scenario(Sale(shop, f"sale-{number}"))


async def main(language: str, node: str, port: str, *command: str) -> None:
    scenarios = SCENARIOS + RACES * RACE_ROUNDS + (ONLY_IN_JAVA if language == "java" else [])
    network = Network()
    environment = os.environ | {"SHOP_QIANG_NODES": await network.route_to(node)}
    server = await asyncio.create_subprocess_exec(*command, env=environment, process_group=0)

    try:
        staff = qiang.AsyncClient([node], token=os.environ["ADMIN_TOKEN"], timeout=WITHIN_S)
        async with staff, aiohttp.ClientSession() as session:
            await play(Shop(session, f"http://127.0.0.1:{port}", staff, network), scenarios)
    finally:
        os.killpg(server.pid, signal.SIGKILL)
        await server.wait()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
