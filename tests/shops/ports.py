"""Scenarios for the checkout in PHP (examples/php) and in Java (examples/java).

Usage: ports.py php|java NODE PORT COMMAND...

COMMAND serves the shop's functions on PORT, with an empty database. It reaches the node through
$SHOP_QIANG_NODES, where a scenario can break the network. $ADMIN_TOKEN is the staff's token.
"""

import asyncio
import contextlib
import hmac
import itertools
import os
import re
import signal
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.parse import quote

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
# How long the shops' timer waits for a late notice.
NOTICE_DELAY_MAX_S = 3600
# How many product pages are rendered at the same time.
VIEWS = 4

Json = Any
Call = tuple[object, ...]


def check(found: object, *expected: object) -> None:
    assert found in expected, f"expected {' or '.join(map(repr, expected))}, but found {found!r}"


def queries(outputs: list[Json]) -> int:
    return sum(len(output["statements"]) for output in outputs)


def logged_lines(outputs: list[Json], text: str) -> list[str]:
    return [line for output in outputs for line in output["logged"] if text in line]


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
    node_url: str
    staff: qiang.AsyncClient
    network: Network

    async def attempt(
        self,
        function: object,
        *arguments: object,
        crash_at: int = 0,
        pause_ms: int = 0,
        later_s: int = 0,
        reads_copies: int = 0,
    ) -> Json:
        """The output has qiang's `error`, or `crashed`, or the `result` with its `statements` and `connections`.

        Unless it is an error, it also has what the shop has `logged`. `later_s` sets the shop's clock ahead.
        If `reads_copies` is 1, its queries see the tables as `copy_tables` has left them.
        """
        options = {"crash_at": crash_at, "pause_ms": pause_ms, "later_s": later_s, "reads_copies": reads_copies}
        body = {"function": function, **options, "arguments": arguments}
        async with self.session.post(self.url, json=body) as response:
            text = await response.text()
            assert text.startswith("{"), f"{function}{arguments} has failed: {text}"
            return await response.json(content_type=None)

    async def output(self, function: object, *arguments: object, **options: int) -> Json:
        """The shop waits only briefly for qiang, so a busy machine may need several attempts."""
        deadline = time.monotonic() + WITHIN_S
        while "error" in (output := await self.attempt(function, *arguments, **options)):
            assert time.monotonic() < deadline, output
            await asyncio.sleep(0.05)
        return output

    async def call(self, function: object, *arguments: object, **options: int) -> Json:
        return (await self.output(function, *arguments, **options))["result"]

    async def refuses_without_a_query(self, click: Call, code: str) -> None:
        output = await self.output(*click)
        found = (output["result"].get("code"), output["connections"], output["statements"], output["logged"])
        check((click, *found), (click, code, 0, [], []))

    async def race(self, *calls: Call) -> list[Json]:
        return await asyncio.gather(*(self.call(*call, pause_ms=RACE_PAUSE_MS) for call in calls))

    async def column(self, query: str) -> list[str]:
        return [str(value) for value in await self.call("column", query)]

    async def number(self, query: str) -> int:
        return sum(map(int, await self.column(query)))

    async def copy_tables(self) -> None:
        """The copies stand for a replica that lags, or for the snapshot of a long transaction."""
        for table in ("sales", "order_counters", "orders"):
            await self.call("execute", f"DROP TABLE IF EXISTS copy_of_{table}")
            await self.call("execute", f"CREATE TABLE copy_of_{table} AS SELECT * FROM {table}")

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
        await self.set_aside(units)
        await self.create(units, **terms)

    async def set_aside(self, units: int) -> None:
        await self.shop.call("execute", f"INSERT INTO products VALUES ('{self.id}', {STOCK})")
        await self.shop.call("set_aside", self.id, self.id, units)

    async def create(self, units: int, **terms: Any) -> None:
        terms = {"price": qiang.Price(PRICE, PRICE, "CNY"), "limits": qiang.Limits(per_pin=2)} | terms
        await self.shop.staff.create_promotion(self.id, quantity=units, sku_ids=[self.id], **terms)

    async def change(self, **patch: Any) -> None:
        if "add_quantity" in patch:
            patch["expected_version"] = (await self.shop.staff.get_promotion(self.id)).version
        await self.shop.staff.merge_promotion(self.id, **patch)

    async def end(self) -> None:
        await self.change(ends_at=datetime.now(UTC).isoformat())

    async def discard(self) -> None:
        url = f"{self.shop.node_url}/v1/promotions/{self.id}/discard"
        headers = {"Authorization": f"Bearer {os.environ['ADMIN_TOKEN']}"}
        async with self.shop.session.post(url, headers=headers) as response:
            check(response.status, 200)

    async def job_logs(self) -> list[str]:
        """Runs the closing job, which must leave the sale open. Returns what it has logged."""
        output = await self.shop.output("close_sale", self.id)
        check(output["result"], False)
        return list(output["logged"])

    async def expire(self) -> None:
        """Waits for the holds of a sale with a short timeout, and makes later holds last."""

        async def has_expired() -> bool:
            return not await self.held()

        await until("the holds expire", has_expired)
        await self.change(payment_timeout_ms=600_000)

    async def cut_short(self, page: Json) -> None:
        """Lets an order expire soon. On a busy machine, the deadline can pass before the request arrives."""

        async def is_moved() -> bool:
            soon = datetime.now(UTC) + timedelta(seconds=0.5)
            with contextlib.suppress(qiang.ApiError):
                return bool(await self.shop.staff.change_order(page["order_id"], pay_by=soon))
            return False

        await until("the deadline is moved", is_moved)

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

    def order_number(self, used: int) -> str:
        """Ann's number. A shop that changed this formula would lose the holds that it has not stored yet."""
        attempt = f"ann\n{self.id}\n{used}".encode()
        return hmac.new(os.environ["SHOP_SECRET"].encode(), attempt, "sha256").hexdigest()[:32]

    async def store(self, order_id: str, state: str, pin: str = "ann") -> None:
        """Stores an order for one unit, without a request to qiang."""
        row = f"'{order_id}', '{pin}', '{self.id}', '{self.id}', 1, {PRICE}, '{state}', NULL, 0, NULL"
        await self.shop.call("execute", f"INSERT INTO orders VALUES ({row})")

    async def set_counter(self, used: int) -> None:
        await self.shop.call("execute", f"DELETE FROM order_counters WHERE pin = 'ann' AND sale_id = '{self.id}'")
        await self.shop.call("execute", f"INSERT INTO order_counters VALUES ('ann', '{self.id}', {used})")

    async def purge_first_order(self) -> None:
        """Stores the rows of Ann's cancelled first order, as after qiang has purged it."""
        await self.set_counter(1)
        await self.store(self.order_number(0), "cancelled")

    async def hold_without_rows(self, number: int, quantity: int) -> None:
        """Reserves under one of Ann's numbers, as a click does whose response is lost."""
        order_id = self.order_number(number)
        line = qiang.Line(self.id, quantity, quantity * PRICE, "CNY", sku_ids=[self.id])
        staff = self.shop.staff
        assert await staff.reserve(order_id=order_id, pin="ann", ip=IP, channel="web", items=[line], revision=1)

    async def state_in_qiang(self, number: int) -> str:
        return (await self.shop.staff.get_order(self.order_number(number))).state

    async def view_until_read(self, reads: int) -> list[Json]:
        """Views the product page until the shop has read the stock so often. Returns the outputs of all views."""
        outputs: list[Json] = []

        async def has_read() -> bool:
            views = (self.shop.output("buttons", self.id, pause_ms=RACE_PAUSE_MS) for _ in range(VIEWS))
            outputs.extend(await asyncio.gather(*views))
            return queries(outputs) >= reads

        await until("product pages read the stock", has_read)
        return outputs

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
    second_page = await sale.shop.call("pay", "ann", IP, page["order_id"])
    check(second_page | {"page_id": page["page_id"]}, page)

    await sale.pay(page)
    check(await sale.shop.call("cancel", "ann", page["order_id"]), False)
    await sale.ends_with(Books(kept=2))
    check(await sale.stock("sales"), 8)
    check((await sale.buy())["code"], "pin_limit")


async def each_payment_page_has_an_id_of_its_own(sale: Sale) -> None:
    await sale.open()
    pages = [await sale.buy() for _ in range(3)]
    check({page["order_id"] for page in pages}, {sale.order_number(0)})

    page_ids = {page["page_id"] for page in pages} - {sale.order_number(0)}
    check([bool(re.fullmatch("[0-9a-f]{32}", page_id)) for page_id in page_ids], [True] * 3)


async def a_refusal_writes_nothing(sale: Sale) -> None:
    await sale.open(units=3)
    await sale.buy("bob")
    rows = [await sale.shop.number(f"SELECT count(*) FROM {table}") for table in TABLES]

    refusal = await sale.buy()
    check((refusal["code"], refusal["remaining"]), ("sold_out", 1))
    check((await sale.buy(quantity=3))["code"], "pin_limit")
    check((await sale.buy(quantity=1, unit_cents=1))["code"], "price_changed")
    check((await sale.buy(quantity=0))["code"], "invalid_request")
    check((await sale.shop.call("buy", "ann", IP, sale.id, "gold", 1, PRICE))["code"], "sku_mismatch")
    await sale.change(sku_ids=["cable"])
    check((await sale.buy(quantity=1))["code"], "sku_mismatch")
    check([await sale.shop.number(f"SELECT count(*) FROM {table}") for table in TABLES], rows)


async def a_refused_first_click_runs_no_query(sale: Sale) -> None:
    await sale.open(units=3, limits=qiang.Limits(per_order=3, per_pin=2))
    await sale.buy("bob")
    await sale.shop.refuses_without_a_query(sale.click(quantity=4), "order_limit")
    await sale.shop.refuses_without_a_query(sale.click(quantity=3), "pin_limit")
    await sale.shop.refuses_without_a_query(sale.click(quantity=2), "sold_out")

    await sale.buy("cai", quantity=1)
    await sale.shop.refuses_without_a_query(sale.click(quantity=1), "sold_out")

    await sale.change(limits={"per_ip": 3})
    await sale.shop.refuses_without_a_query(sale.click(quantity=1), "ip_limit")

    await sale.end()
    await sale.shop.refuses_without_a_query(sale.click(quantity=1), "ended")


async def a_click_before_the_start_runs_no_query(sale: Sale) -> None:
    await sale.open(starts_at=datetime(2099, 1, 1, tzinfo=UTC))
    await sale.shop.refuses_without_a_query(sale.click(), "not_started")


async def a_rate_limited_click_runs_no_query(sale: Sale) -> None:
    await sale.open(rate=qiang.Rate(window_ms=3_600_000, attempts=1))
    await sale.buy("bob")
    await sale.shop.refuses_without_a_query(sale.click(), "rate_limited")


async def a_rate_limit_after_the_sell_out_reads_as_sold_out(sale: Sale) -> None:
    await sale.open(units=2, rate=qiang.Rate(window_ms=3_600_000, attempts=1))
    await sale.buy("bob")
    for _ in range(3):
        await sale.shop.refuses_without_a_query(sale.click(), "sold_out")


async def a_forged_form_runs_no_query_and_logs_no_error(sale: Sale) -> None:
    async def is_refused(code: str, sale_id: str | bytes, sku: str | bytes, quantity: int, unit_cents: int) -> None:
        click = ("buy_encoded", "ann", IP, quote(sale_id), quote(sku), quantity, unit_cents)
        await sale.shop.refuses_without_a_query(click, code)

    await sale.open()

    too_long = ["x" * 129, "表" * 43]
    padded = [" x", "x ", "\u00a0x", "x\u3000"]
    controls = ["x\n", "x\0y", "x\x7fy", "x\x85y", "x\u2028y", "x\u2029y"]
    not_utf8 = [b"x\xff", b"\xed\xa0\x80"]
    invalid_ids: list[str | bytes] = ["", ".", "..", *too_long, *padded, *controls, *not_utf8]
    for invalid_id in invalid_ids:
        await is_refused("invalid_request", invalid_id, sale.id, 1, PRICE)
        await is_refused("invalid_request", sale.id, invalid_id, 1, PRICE)

    # These are valid, so they reach qiang.
    for unknown_id in "x" * 128, "表" * 42, "...", 'a "b"/\\?', "\U0001f381":
        await is_refused("promotion_not_found", unknown_id, sale.id, 1, PRICE)
        await is_refused("sku_mismatch", sale.id, unknown_id, 1, PRICE)

    for quantity in 0, -1, 2**31, 2**31 + 1:
        await is_refused("invalid_request", sale.id, sale.id, quantity, PRICE)
    await is_refused("pin_limit", sale.id, sale.id, 2**31 - 1, PRICE)

    # The last two totals overflow 64 bits.
    for quantity, unit_cents in (1, -1), (1, 2**53), (2, 2**52), (4, 2**62), (2, 2**63 - 1):
        await is_refused("invalid_request", sale.id, sale.id, quantity, unit_cents)
    for unit_cents in 0, 2**53 - 1:
        await is_refused("price_changed", sale.id, sale.id, 1, unit_cents)


async def a_repeated_click_writes_nothing(sale: Sale) -> None:
    await sale.open()

    # She holds her number 0, and then her number 1.
    for _ in range(2):
        order_id = (await sale.buy())["order_id"]
        promotion = await sale.shop.staff.get_promotion(sale.id)

        for quantity in 2, 1:
            output = await sale.shop.output(*sale.click(quantity=quantity))
            check((output["result"]["code"], output["result"]["order_id"]), ("unpaid_order", order_id))
            check({statement.split()[0] for statement in output["statements"]}, {"SELECT"})

        check((await sale.shop.staff.get_promotion(sale.id)).granted, promotion.granted)
        check(await sale.held(), 2)
        await sale.shop.call("cancel", "ann", order_id)


async def a_purged_first_number_does_not_block_her(sale: Sale) -> None:
    await sale.open(units=2)
    await sale.purge_first_order()
    page = await sale.shop.call(*sale.click())
    check(page["order_id"], sale.order_number(1))
    await sale.pay(page)
    await sale.ends_with(Books(kept=2))


async def a_purged_first_number_far_below_her_counter_does_not_block_her(sale: Sale) -> None:
    await sale.open(units=2)
    await sale.set_counter(3)
    page = await sale.shop.call(*sale.click())
    check(page.get("order_id"), sale.order_number(3))
    await sale.pay(page)
    await sale.ends_with(Books(kept=2))


async def an_unpaid_order_from_a_waiting_list_leaves_no_stray_hold(sale: Sale) -> None:
    await sale.open(units=1, waiting_list=qiang.WaitingList(max=1))
    await sale.buy("bob", quantity=1)
    served = f"{sale.id}-served"
    await sale.shop.staff.grab_or_wait(order_id=served, pin="ann", ip=IP, channel="web", items={sale.id: 1})
    await sale.change(add_quantity=2)
    await sale.store(served, "unpaid")

    # The first click gets a second hold, which the shop must give up.
    for _ in range(2):
        result = await sale.shop.call(*sale.click(quantity=1))
        check((result["code"], result["order_id"]), ("unpaid_order", served))
        check((await sale.states(), await sale.state_in_qiang(0)), (["unpaid", "unpaid"], "returned"))
        check(await sale.held(), 2)


async def a_first_hold_without_stock_is_cancelled_and_not_counted_as_unpaid(sale: Sale) -> None:
    await sale.open(units=1, limits=qiang.Limits(unpaid_per_pin=1, unpaid_counts_cancels=True))
    await sale.change(add_quantity=1)

    refusal = await sale.buy()
    check((refusal["code"], refusal["remaining"]), ("sold_out", 1))
    check((await sale.states(), await sale.state_in_qiang(0), await sale.held()), ([], "returned", 0))

    await sale.pay(await sale.buy(quantity=1))
    await sale.ends_with(Books(kept=1))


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
    check((await sale.shop.call("buy", "bob", IP, "foreign", sale.id, 1, PRICE))["code"], "price_changed")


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
    check(numbers, {sale.order_number(used) for used in range(3)})
    await sale.ends_with(Books())


async def a_payment_for_a_cancelled_order_is_refunded(sale: Sale) -> None:
    await sale.open()
    page = await sale.buy()
    await sale.shop.call("cancel", "ann", page["order_id"])
    check((await sale.shop.output(*sale.notice(page)))["logged"], [])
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
            page = await own.buy()
            check((step, page.get("code")), (step, None))
            await own.pay(page)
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


async def giving_up_a_later_number_survives_a_crash(sale: Sale) -> None:
    async def prepare(own: Sale) -> Call:
        await own.shop.call("cancel", "ann", (await own.buy())["order_id"])
        await own.hold_without_rows(number=1, quantity=1)
        return own.click()

    await crash_everywhere(sale, prepare, Books(kept=2))


async def an_abandoned_order_of_an_earlier_release_does_not_block_her(sale: Sale) -> None:
    await sale.open(units=2)

    # A shop may still have rows in this state, whose holds were never cancelled.
    for number in 0, 2:
        await sale.hold_without_rows(number, quantity=2)
        await sale.store(sale.order_number(number), "abandoned")
        await sale.set_counter(number + 1)

        page = await sale.shop.call(*sale.click())
        check((page.get("order_id"), await sale.state_in_qiang(number)), (sale.order_number(number + 1), "returned"))
        await sale.shop.call("cancel", "ann", page["order_id"])

    await sale.pay(await sale.buy())
    await sale.ends_with(Books(kept=2))


async def a_crash_before_the_cancel_of_a_purged_number_does_not_block_another_quantity(sale: Sale) -> None:
    await sale.open()
    await sale.purge_first_order()
    assert "crashed" in await sale.shop.output(*sale.click(quantity=1), crash_at=1)
    check(await sale.held(), 1)

    page = await sale.shop.call(*sale.click(quantity=2))
    check(page["order_id"], sale.order_number(1))
    await sale.pay(page)
    await sale.ends_with(Books(kept=2))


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
    await sale.store("lost-paid", "unpaid", "bob")
    await sale.store("lost-unpaid", "unpaid", "cai")
    check(await sale.shop.call("cancel", "cai", "lost-unpaid"), True)
    await sale.pay({"order_id": "lost-paid", "cents": PRICE})
    await sale.pay(await sale.buy())

    async def is_reported() -> bool:
        logged = str((await sale.shop.attempt("settle_payments"))["logged"])
        return "needs a person" in logged and await sale.states() == ["cancelled", "paid", "settled"]

    await until("the lost order is reported, and the other one is settled", is_reported)
    await sale.shop.call("execute", "DELETE FROM orders WHERE order_id = 'lost-paid'")
    await sale.ends_with(Books(kept=2))


async def lose_paid_order(sale: Sale) -> str:
    """Stores Ann's paid order for one unit, which qiang does not know, as after a restore."""
    await sale.set_counter(1)
    await sale.store(order_id := sale.order_number(0), "unpaid")
    await sale.pay({"order_id": order_id, "cents": PRICE})
    return order_id


async def a_person_refunds_an_order_that_cannot_be_booked(sale: Sale) -> None:
    await sale.open()
    order_id = await lose_paid_order(sale)
    held = await sale.buy("bob")
    check((await sale.shop.call("refund_unbooked", held["order_id"]))["code"], "not_paid")
    await sale.pay(held)
    check((await sale.shop.call("refund_unbooked", held["order_id"]))["code"], "will_be_settled")

    await sale.shop.attempt("settle_payments")
    check(await sale.refunds("cents"), [])
    check(await sale.shop.call("refund_unbooked", order_id), None)
    check((await sale.shop.call("refund_unbooked", order_id))["code"], "will_be_settled")
    await sale.ends_with(Books(kept=2, refunded_cents=PRICE))

    # The cancelled number does not block her next order.
    await sale.pay(await sale.buy())
    await sale.ends_with(Books(kept=4, refunded_cents=PRICE))


async def a_sale_that_overtakes_the_refund_of_an_unbooked_order_is_shipped(sale: Sale) -> None:
    await sale.open()
    order_id = await lose_paid_order(sale)

    async def sell() -> None:
        await sale.hold_without_rows(number=0, quantity=1)
        await sale.shop.staff.settle(order_id, {sale.id: 1})

    # On a busy machine, the shop's first attempt may time out meanwhile.
    sale.shop.network.after_next_unknown_order = sell
    check((await sale.shop.call("refund_unbooked", order_id))["code"], "order_confirmed", "will_be_settled")
    await sale.ends_with(Books(kept=1))


async def the_first_notice_stores_the_time_of_the_payment_with_its_zone(sale: Sale) -> None:
    await sale.open()
    page = await sale.buy()
    paid_at = f"SELECT paid_at FROM orders WHERE sale_id = '{sale.id}'"

    before = datetime.now(UTC).replace(microsecond=0)
    await sale.pay(page)
    (first,) = await sale.shop.column(paid_at)
    assert before <= datetime.fromisoformat(first) <= datetime.now(UTC), first

    await sale.shop.call(*sale.notice(page, "b"), later_s=60)
    check(await sale.shop.column(paid_at), [first])
    await sale.ends_with(Books(kept=2, refunded_cents=200))


async def a_settle_that_qiang_rejects_needs_a_person(sale: Sale) -> None:
    # An empty id gets the status 400.
    row = f"'rejected', 'bob', '', '{sale.id}', 1, {PRICE}, 'paid', 'rejected', 0, NULL"
    await sale.shop.call("execute", f"INSERT INTO orders VALUES ({row})")
    await sale.shop.call("execute", f"INSERT INTO sales VALUES ('', '{sale.id}', 1)")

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


async def a_payment_for_an_unknown_order_moves_no_money_and_needs_a_person(sale: Sale) -> None:
    notice = sale.notice({"order_id": "unknown", "cents": 70})
    outputs = [await sale.shop.output(*notice, crash_at=1)]
    while "crashed" in outputs[-1]:
        outputs.append(await sale.shop.output(*notice, crash_at=len(outputs) + 1))

    # The last crash came just before the commit.
    for output in outputs[-2:]:
        (line,) = logged_lines([output], "needs a person")
        assert f"payment {notice[2]} " in line and "order unknown" in line, line

    check((await sale.shop.output(*notice))["logged"], [])
    check(await sale.shop.number(f"SELECT count(*) FROM payments WHERE payment_id = '{notice[2]}'"), 1)
    check(await sale.refunds("cents"), [])


async def a_reported_payment_pays_no_order_after_a_restore(sale: Sale) -> None:
    await sale.open()
    page = await sale.buy()
    for table in ("orders", "order_counters"):
        await sale.shop.call("execute", f"DELETE FROM {table} WHERE sale_id = '{sale.id}'")
    check(len(logged_lines([await sale.shop.output(*sale.notice(page))], "needs a person")), 1)
    check((await sale.buy())["order_id"], page["order_id"])
    await sale.pay(page)
    await sale.ends_with(Books(held=2))


async def a_sold_order_that_a_restore_has_lost_is_not_refunded_after_her_next_click(sale: Sale) -> None:
    await sale.open(limits=qiang.Limits())
    lost = await sale.buy()
    await sale.shop.staff.settle(lost["order_id"], {sale.id: 2})
    for table in ("orders", "order_counters"):
        await sale.shop.call("execute", f"DELETE FROM {table} WHERE sale_id = '{sale.id}'")

    assert (await sale.buy())["order_id"] != lost["order_id"]
    check(len(logged_lines([await sale.shop.output(*sale.notice(lost))], "needs a person")), 1)
    await sale.ends_with(Books(held=2))


async def an_unpaid_first_order_that_differs_from_its_hold_is_shown_until_she_cancels_it(sale: Sale) -> None:
    await sale.open(units=2, limits=qiang.Limits(unpaid_per_pin=1))
    old = await sale.buy()
    check((await sale.shop.call(*sale.click()))["code"], "unpaid_order")

    # So it looks when qiang has purged her order, and has granted its number again at today's price.
    await sale.shop.call("execute", f"UPDATE orders SET unit_cents = 1 WHERE sale_id = '{sale.id}'")
    result = await sale.shop.call(*sale.click())
    check((result.get("code"), result["order_id"]), ("unpaid_order", old["order_id"]))

    check(await sale.shop.call("cancel", "ann", old["order_id"]), True)
    page = await sale.shop.call(*sale.click())
    assert page["order_id"] != old["order_id"], page
    await sale.pay(page)
    await sale.ends_with(Books(kept=2))


async def a_click_with_a_second_sku_leaves_the_order_that_she_is_paying(sale: Sale) -> None:
    await sale.open()
    await sale.change(sku_ids=[sale.id, "gold"])
    page = await sale.buy()

    result = await sale.shop.call("buy", "ann", IP, sale.id, "gold", 2, PRICE)
    await sale.pay(page)
    await sale.ends_with(Books(kept=2))
    check((result["code"], result["order_id"]), ("unpaid_order", page["order_id"]))


async def a_double_click_with_stale_reads_leaves_the_order_that_she_is_paying(sale: Sale) -> None:
    await sale.open()

    # The second click fails to insert her counter, and for her second order it fails to raise it.
    for orders in 1, 2:
        await sale.shop.copy_tables()
        page = await sale.buy(quantity=1)
        result = await sale.shop.call(*sale.click(quantity=1), reads_copies=1)
        await sale.pay(page)
        await sale.ends_with(Books(kept=orders))
        check(result.get("code"), "try_again")


async def a_click_leaves_the_hold_of_a_paid_first_order(sale: Sale) -> None:
    await sale.open()
    await sale.pay(await sale.buy())
    check([(await sale.buy(quantity=quantity))["code"] for quantity in (2, 1)], ["pin_limit"] * 2)
    await sale.ends_with(Books(kept=2))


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
    check((await sale.shop.staff.get_promotion(sale.id)).confirmed, 2)
    check(await sale.shop.call("close_sale", "never-created"), True)


async def the_closing_job_leaves_a_sale_that_staff_have_not_created_yet(sale: Sale) -> None:
    await sale.set_aside(4)
    (line,) = await sale.job_logs()
    assert f"cannot close the sale {sale.id}:" in line and " 4 units " in line, line

    await sale.create(4)
    await sale.pay(await sale.buy())
    await sale.ends_with(Books(kept=2))


async def the_units_of_a_discarded_sale_are_released_once(sale: Sale) -> None:
    await sale.open()
    await sale.discard()
    check((len(await sale.job_logs()), await sale.stock("sales")), (1, 10))

    await sale.shop.race(*[("release", sale.id)] * 2)
    check((await sale.stock("products"), await sale.stock("sales")), (STOCK, 0))
    output = await sale.shop.output("close_sale", sale.id)
    check((output["result"], output["logged"]), (True, []))


async def the_closing_job_reports_units_that_are_added_in_qiang_only(sale: Sale) -> None:
    await sale.open()
    await sale.pay(await sale.buy("ann"))
    await sale.settle()
    await sale.buy("bob")
    check(await sale.job_logs(), [])

    await sale.change(add_quantity=5)
    (line,) = await sale.job_logs()
    assert f"cannot ship all of the sale {sale.id}: qiang has 5 more units " in line, line
    check((await sale.stock("products"), await sale.stock("sales")), (STOCK - 10, 8))

    # An ended sale offers nothing, although his hold keeps it open.
    await sale.end()
    check(await sale.job_logs(), [])


async def the_closing_job_reads_the_stock_before_it_asks_qiang(sale: Sale) -> None:
    await sale.open()
    with sale.shop.fault("is_down"):
        output = await sale.shop.attempt("close_sale", sale.id, crash_at=1)
    assert "crashed" in output, output


async def the_timer_cancels_an_order_that_qiang_does_not_know(sale: Sale) -> None:
    await sale.open()
    await sale.store("purged-unpaid", "unpaid")
    check(await sale.shop.call("cancel_if_expired", "ann", "purged-unpaid"), True)
    check(await sale.states(), ["cancelled"])


# Scenarios that wait for a cache or for an expiry.


async def product_pages_run_at_most_one_query_a_second(sale: Sale) -> None:
    await sale.open()
    start = time.monotonic()
    outputs = await sale.view_until_read(2)
    assert queries(outputs) <= 1 + time.monotonic() - start, outputs
    check(sum(output["connections"] for output in outputs), queries(outputs))

    # The next read sees that the stock is gone.
    check([output["result"] for output in outputs if output["statements"]], [{sale.id: PRICE}] * queries(outputs))
    await sale.shop.call("execute", f"DELETE FROM sales WHERE sale_id = '{sale.id}'")
    outputs = await sale.view_until_read(1)
    assert not any(output["result"] for output in outputs if output["statements"]), outputs


async def a_sale_without_units_set_aside_logs_one_error(sale: Sale) -> None:
    await sale.shop.staff.create_promotion(sale.id, quantity=5, sku_ids=[sale.id], price=qiang.Price(9, 9, "CNY"))
    first_views = await sale.view_until_read(1)
    later_views = await sale.view_until_read(1)

    (line,) = logged_lines(first_views + later_views, "set aside")
    assert sale.id in line, line
    # Some of these views ran during the second read, and kept the value of the first.
    assert not any(output["result"] for output in later_views), later_views


async def a_sale_that_has_sold_its_stock_logs_no_error(sale: Sale) -> None:
    await sale.open(units=2)
    await sale.pay(await sale.buy())
    await sale.settle()

    # A shop's list of sales may be a second old. The new SKU enters it only after the sell-out.
    late = Sale(sale.shop, f"{sale.id}-late")
    await sale.change(sku_ids=[late.id])
    check(logged_lines(await late.view_until_read(1), "set aside"), [])


async def a_late_payment_takes_no_stock_of_the_next_sku_under_its_sale_id(sale: Sale) -> None:
    await sale.open(payment_timeout_ms=1000)
    page = await sale.buy()
    await sale.expire()
    await sale.end()
    check(await sale.shop.call("close_sale", sale.id), True)

    phone = Sale(sale.shop, f"{sale.id}-phone")
    await sale.shop.call("execute", f"INSERT INTO products VALUES ('{phone.id}', {STOCK})")
    await sale.shop.call("set_aside", sale.id, phone.id, 5)
    await sale.change(ends_at=None, sku_ids=[phone.id])

    await sale.pay(page)
    await sale.ends_with(Books(refunded_cents=200))
    check((await phone.stock("sales"), await sale.refunds("reason")), (5, ["out_of_stock"]))
    check(await sale.state_in_qiang(0), "returned")


async def the_timer_cancels_only_an_order_that_expired_over_an_hour_ago(sale: Sale) -> None:
    async def timer(page: Json, pin: str, later_s: int) -> Json:
        return await sale.shop.call("cancel_if_expired", pin, page["order_id"], later_s=later_s)

    await sale.open()
    expired = await sale.buy("ann")
    await sale.cut_short(expired)
    await sale.expire()
    await sale.change(limits={"unpaid_per_pin": 1})
    held = await sale.buy("bob")

    check(await timer(held, "bob", 2 * NOTICE_DELAY_MAX_S), False)
    check(await timer(expired, "ann", NOTICE_DELAY_MAX_S - 300), False)
    check(await sale.states(), ["unpaid", "unpaid"])

    # Only one call may give a coupon back.
    check([await timer(expired, "ann", NOTICE_DELAY_MAX_S + 5) for _ in range(2)], [True, False])
    check(await sale.states(), ["cancelled", "unpaid"])
    check((await sale.buy("ann"))["code"], "unpaid_limit")

    await sale.pay(expired)
    await sale.ends_with(Books(refunded_cents=200, held=2))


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
    notice = sale.notice(await sale.buy() | {"cents": 70})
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
    await sale.open()
    notices = [sale.notice(await sale.buy() | {"cents": 70}, payment) for payment in "ab"]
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
    each_payment_page_has_an_id_of_its_own,
    a_refusal_writes_nothing,
    a_refused_first_click_runs_no_query,
    a_click_before_the_start_runs_no_query,
    a_rate_limited_click_runs_no_query,
    a_rate_limit_after_the_sell_out_reads_as_sold_out,
    a_forged_form_runs_no_query_and_logs_no_error,
    a_repeated_click_writes_nothing,
    a_purged_first_number_does_not_block_her,
    a_purged_first_number_far_below_her_counter_does_not_block_her,
    an_unpaid_order_from_a_waiting_list_leaves_no_stray_hold,
    a_first_hold_without_stock_is_cancelled_and_not_counted_as_unpaid,
    only_a_running_sale_with_a_price_and_units_gets_a_button,
    a_page_that_outlives_the_hold_says_so,
    a_cancel_frees_her_limit_and_a_deleted_order_keeps_its_number,
    a_payment_for_a_cancelled_order_is_refunded,
    units_that_staff_add_only_in_qiang_are_not_shipped,
    she_finds_the_last_units_again_after_a_lost_answer,
    a_lost_answer_does_not_block_another_quantity,
    a_lost_answer_does_not_block_a_lower_price,
    an_outage_neither_cancels_nor_refunds,
    a_click_survives_a_crash,
    giving_up_a_lost_attempt_survives_a_crash,
    giving_up_a_later_number_survives_a_crash,
    an_abandoned_order_of_an_earlier_release_does_not_block_her,
    a_crash_before_the_cancel_of_a_purged_number_does_not_block_another_quantity,
    a_notice_survives_a_crash,
    a_settle_survives_a_crash,
    a_close_survives_a_crash,
    an_order_that_qiang_has_lost_needs_a_person_or_can_be_cancelled,
    a_person_refunds_an_order_that_cannot_be_booked,
    a_sale_that_overtakes_the_refund_of_an_unbooked_order_is_shipped,
    the_first_notice_stores_the_time_of_the_payment_with_its_zone,
    a_settle_that_qiang_rejects_needs_a_person,
    a_late_payment_is_sold_while_units_are_free,
    a_late_payment_gets_only_the_units_that_a_punctual_buyer_leaves,
    pay_holds_an_expired_order_again,
    a_wrong_amount_is_refunded,
    a_payment_for_an_unknown_order_moves_no_money_and_needs_a_person,
    a_reported_payment_pays_no_order_after_a_restore,
    a_sold_order_that_a_restore_has_lost_is_not_refunded_after_her_next_click,
    an_unpaid_first_order_that_differs_from_its_hold_is_shown_until_she_cancels_it,
    a_click_with_a_second_sku_leaves_the_order_that_she_is_paying,
    a_double_click_with_stale_reads_leaves_the_order_that_she_is_paying,
    a_click_leaves_the_hold_of_a_paid_first_order,
    a_sale_closes_only_when_nothing_is_held_or_settling,
    the_closing_job_leaves_a_sale_that_staff_have_not_created_yet,
    the_units_of_a_discarded_sale_are_released_once,
    the_closing_job_reports_units_that_are_added_in_qiang_only,
    the_closing_job_reads_the_stock_before_it_asks_qiang,
    the_timer_cancels_an_order_that_qiang_does_not_know,
]
# These run at the same time, so none may break the network.
WAITING: list[Scenario] = [
    product_pages_run_at_most_one_query_a_second,
    a_sale_without_units_set_aside_logs_one_error,
    a_sale_that_has_sold_its_stock_logs_no_error,
    a_late_payment_takes_no_stock_of_the_next_sku_under_its_sale_id,
    the_timer_cancels_only_an_order_that_expired_over_an_hour_ago,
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

    print(*(scenario.__name__ for scenario in WAITING), sep="\n", flush=True)
    await asyncio.gather(*(scenario(Sale(shop, f"waiting-{number}")) for number, scenario in enumerate(WAITING)))


async def main(language: str, node: str, port: str, *command: str) -> None:
    scenarios = SCENARIOS + RACES * RACE_ROUNDS + (ONLY_IN_JAVA if language == "java" else [])
    network = Network()
    environment = os.environ | {"SHOP_QIANG_NODES": await network.route_to(node)}
    server = await asyncio.create_subprocess_exec(*command, env=environment, process_group=0)

    try:
        staff = qiang.AsyncClient([node], token=os.environ["ADMIN_TOKEN"], timeout=WITHIN_S)
        async with staff, aiohttp.ClientSession() as session:
            await play(Shop(session, f"http://127.0.0.1:{port}", node, staff, network), scenarios)
    finally:
        os.killpg(server.pid, signal.SIGKILL)
        await server.wait()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
