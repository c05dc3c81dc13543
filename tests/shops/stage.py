"""A running shop with its cluster: the faults, and the comparison of the shop's, the provider's and qiang's books."""

import asyncio
import contextlib
import functools
import os
import random
import signal
import sqlite3
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import aiohttp
from qiang import ApiError, AsyncClient, Price

from buyers import Buyer
from network import Network
from shop.catalogue import CURRENCY, PRODUCTS
from shop.provider import Provider

WITHIN_S = 60
STOCK = 10_000
# The price of a sale, unless a scenario changes it.
SALE = 1_000
# How long `at_once` keeps the shop's database locked. A request that needs longer only misses the race.
GATE_S = 1.5
MONEY = "SELECT reference, cents FROM charges UNION ALL SELECT reference, -cents FROM refunds"


async def eventually(check: Callable[[], Awaitable[None]], within_s: float = WITHIN_S) -> None:
    deadline, pause_s = time.monotonic() + within_s, 0.05
    while time.monotonic() < deadline:
        with contextlib.suppress(AssertionError):
            return await check()
        await asyncio.sleep(pause_s := min(pause_s * 1.5, 1))
    return await check()


def query(path: str, statement: str, *values: object) -> list[Any]:
    with contextlib.closing(sqlite3.connect(path, timeout=WITHIN_S)) as sql, sql:
        return sql.execute(statement, values).fetchall()


class Stage:
    def __init__(
        self, command: list[str], buyer: type[Buyer], port: int, folder: str, qiang: AsyncClient, network: Network
    ) -> None:
        self.qiang, self.network, self.reads_feed = qiang, network, bool(buyer.FEED)
        self._database, self._url, self._buyer_class = f"{folder}/shop.db", f"http://127.0.0.1:{port}", buyer
        self._command = [*command, f"--port={port}", f"--database={self._database}", f"--stock={STOCK}"]
        self._command.append("--proxies=1")
        self._process: asyncio.subprocess.Process | None = None
        self._buyers: list[Buyer] = []
        self._sales: list[str] = []
        self._open_sales: list[str] = []
        self._expected: dict[str, tuple[int, Counter[str]]] = {}
        self._alerted: set[str] = set()
        # The cents of each payment that the provider has, and the shop has no record of.
        self._unknown_payments: dict[str, int] = {}
        # What the current scenario has added to each SKU's stock.
        self._added_stock = Counter[str]()
        self.visitor = self.buyer()
        # The faults that follow the next payment.
        self.kills_shop = False
        self.leader_to_kill: int | None = None

    async def start_shop(self) -> None:
        self._process = await asyncio.create_subprocess_exec(*self._command, stdout=asyncio.subprocess.PIPE)
        assert self._process.stdout
        await self._process.stdout.readuntil(b"Ctrl-C stops")

    async def start_with_old_database(self) -> str:
        """Runs a second shop on a database of an earlier version, and returns its error."""
        query(old := f"{self._database}.old", "CREATE TABLE IF NOT EXISTS orders (order_id TEXT PRIMARY KEY)")
        query(old, "CREATE TABLE IF NOT EXISTS store_cart (id INTEGER PRIMARY KEY)")
        command = [*self._command, "--port=0", f"--database={old}"]
        shop = await asyncio.create_subprocess_exec(*command, stderr=asyncio.subprocess.PIPE)
        try:
            _, error = await asyncio.wait_for(shop.communicate(), WITHIN_S)
        finally:
            with contextlib.suppress(ProcessLookupError):
                shop.kill()
        assert shop.returncode == 1, error
        return error.decode()

    @contextlib.asynccontextmanager
    async def second_shop(self) -> AsyncIterator[None]:
        """Runs another process, with its own jobs, on the same database. It must not fail."""
        shop = await asyncio.create_subprocess_exec(*self._command, "--port=0", stdout=asyncio.subprocess.PIPE)
        try:
            assert shop.stdout
            await shop.stdout.readuntil(b"Ctrl-C stops")
            yield
            assert shop.returncode is None
        finally:
            with contextlib.suppress(ProcessLookupError):
                shop.kill()
            await shop.wait()

    async def kill_shop(self) -> None:
        if self._process and self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                self._process.kill()
            await self._process.wait()

    @contextlib.asynccontextmanager
    async def restores_database(self) -> AsyncIterator[None]:
        """The shop loses what it writes in this block. The provider and qiang keep their records."""
        with (
            contextlib.closing(sqlite3.connect(self._database, timeout=WITHIN_S)) as database,
            contextlib.closing(sqlite3.connect(":memory:")) as backup,
        ):
            database.backup(backup)
            yield
            await self.kill_shop()
            backup.backup(database)
        await self.start_shop()

    async def close(self) -> None:
        await self.kill_shop()
        for buyer in self._buyers:
            await buyer.http.close()

    def buyer(self) -> Buyer:
        self._buyers.append(self._buyer_class(f"b{len(self._buyers)}", self._url))
        return self._buyers[-1]

    async def sale(self, sku: str, units: int, *, is_shown: bool = True, currency: str = CURRENCY, **terms: Any) -> str:
        price = Price(original_cents=PRODUCTS[sku].usual_cents, promotion_cents=SALE, currency=currency)
        terms = {"sku_ids": [sku], "price": price, **terms}
        sale = f"sale-{len(self._sales)}"
        self._sales.append(sale)
        self._open_sales.append(sale)
        await self.qiang.create_promotion(sale, quantity=units, **terms)
        if is_shown:
            await self.shows(sku, SALE)
        return sale

    def query(self, statement: str, *values: object) -> list[Any]:
        return query(self._database, statement, *values)

    async def at_once(self, *requests: Awaitable[object]) -> None:
        """Locks the shop's database at first, so that each request can read before any of them writes."""
        with contextlib.closing(sqlite3.connect(self._database, timeout=WITHIN_S)) as sql:
            sql.execute("BEGIN IMMEDIATE")
            running = asyncio.gather(*requests)
            await asyncio.sleep(GATE_S)
        await running

    def free_stock(self, sku: str) -> int:
        return int(query(self._database, self._buyer_class.FREE_STOCK, sku)[0][0])

    def set_stock(self, sku: str, units: int) -> None:
        """Leaves this many free units in the warehouse. The end of the scenario brings the others back."""
        more = units - self.free_stock(sku)
        query(self._database, self._buyer_class.ADD_STOCK, more, sku)
        self._added_stock[sku] += more

    async def has_free_stock(self, sku: str, units: int) -> None:
        async def check() -> None:
            assert (free := self.free_stock(sku)) == units, f"the warehouse has {free} of {sku}, not {units}"

        await eventually(check)

    async def shows(self, sku: str, cents: int) -> None:
        async def check() -> None:
            assert (shown := await self.visitor.price(sku)) == cents, f"{sku} costs {shown}, not {cents}"

        await eventually(check)

    async def shows_buy_button(self, sku: str, is_shown: bool = True) -> None:
        async def check() -> None:
            assert await self.visitor.has_buy_button(sku) == is_shown, f"the buy button of {sku} is wrong"

        await eventually(check)

    async def holds(self, sale: str, units: int) -> None:
        async def check() -> None:
            assert (promotion := await self.qiang.get_promotion(sale)).held == units, promotion

        await eventually(check)

    async def reserves(self, buyer: Buyer | None = None, /, **units: int) -> Buyer:
        buyer = buyer or self.buyer()
        await buyer.choose(**units)
        assert (refusal := await self.checks_out(buyer)) is None, refusal
        return buyer

    async def checks_out(self, buyer: Buyer) -> str | None:
        """A shop waits only briefly for qiang, so on a busy machine the buyer may have to try again."""
        refusals: list[str | None] = []

        async def check() -> None:
            refusals.append(await buyer.check_out())
            assert refusals[-1] != "unavailable", refusals

        await eventually(check)
        return refusals[-1]

    async def order_id(self, sale: str) -> str:
        (order,) = [order async for order in self.qiang.list_orders(promotion_id=sale)]
        return order.order_id

    async def expire(self, sale: str) -> None:
        order_id, delay_s = await self.order_id(sale), 0.1
        while True:
            try:
                await self.qiang.change_order(order_id, pay_by=datetime.now(UTC) + timedelta(seconds=delay_s))
                return await self.holds(sale, 0)
            except ApiError:
                # On a busy machine, the deadline can pass before the request arrives.
                delay_s *= 2
                assert delay_s < WITHIN_S

    async def pays(self, buyer: Buyer, cents: int, **units: int) -> None:
        """The buyer pays. Whatever fails then, she must end up with these units for this money."""
        assert await buyer.pay() is None
        await asyncio.sleep(random.uniform(0, 0.1))
        if self.leader_to_kill:
            print("  killing the leader")
            os.kill(self.leader_to_kill, signal.SIGKILL)
        if self.kills_shop:
            print("  killing the shop")
            await self.kill_shop()
            await self.start_shop()
        self.kills_shop, self.leader_to_kill = False, None
        await self.gets(buyer, cents, **units)

    async def gets(self, buyer: Buyer, cents: int, **units: int) -> None:
        self.expect(buyer, cents, **units)
        await eventually(lambda: self.compare_books(self._open_sales))

    def expect(self, buyer: Buyer, cents: int, **units: int) -> None:
        self._expected[buyer.name] = (cents, Counter(units))

    def expect_unknown_payment(self, order_id: str, cents: int) -> None:
        """The provider must keep all of this payment, and no order of the shop may count it."""
        self._unknown_payments[order_id] = cents

    def charge_for_another_site(self, order_id: str, cents: int) -> None:
        Provider(f"{self._database}.payments").charge(order_id, cents, "stranger")
        self.expect_unknown_payment(order_id, cents)

    async def has_money_right(self) -> None:
        """Compares the shop with its provider, and leaves qiang out."""
        await eventually(lambda: self.compare_books([]))

    async def is_idle(self, but: int = 0) -> None:
        """Waits until the shop has finished its jobs, except for this many."""

        async def check() -> None:
            assert len(jobs := query(self._database, self._buyer_class.JOBS)) == but, jobs

        await eventually(check)

    async def has_read(self, cursor: str) -> None:
        async def check() -> None:
            stored = query(self._database, self._buyer_class.FEED)
            assert stored and stored[0][0] >= cursor, f"{stored} is before {cursor}"

        await eventually(check)

    async def alerts(self, order_id: str, word: str) -> None:
        async def check() -> None:
            alerts = query(self._database, self._buyer_class.ALERTS)
            assert any(order == order_id and word in message for order, message in alerts), alerts

        await eventually(check)
        self._alerted.add(order_id)

    @contextlib.asynccontextmanager
    async def dies_after_the_next_refund(self) -> AsyncIterator[None]:
        """The provider refunds, but the shop's commit fails, and the shop is killed."""
        refunds = functools.partial(query, f"{self._database}.payments", "SELECT * FROM refunds")
        before, commit = refunds(), self._buyer_class.REFUND_COMMIT

        async def check() -> None:
            assert refunds() != before, "the provider has refunded nothing"

        query(self._database, f"CREATE TRIGGER crash BEFORE {commit} BEGIN SELECT raise(ABORT, 'planned crash'); END")
        with contextlib.suppress(aiohttp.ClientError):
            yield
        await eventually(check)
        await self.kill_shop()
        query(self._database, "DROP TRIGGER crash")
        await self.start_shop()

    async def compare_books(self, sales: list[str]) -> None:
        orders, lines = (query(self._database, it) for it in (self._buyer_class.ORDERS, self._buyer_class.LINES))
        payments = Counter[str]()
        for reference, cents in query(f"{self._database}.payments", MONEY):
            # A further charge of the order o-1 has a reference such as o-1+2.
            payments[reference.partition("+")[0]] += cents
        charged = {(order_id, cents) for _, order_id, cents, is_on_delivery in orders if not is_on_delivery}
        differences = charged ^ set(self._unknown_payments.items()) ^ set(payments.items())
        assert not differences, f"the shop and the provider differ: {differences}"
        for name in (buyer.name for buyer in self._buyers):
            goods = Counter(sku for buyer, sku, _, units, _ in lines if buyer == name for _ in range(units))
            found = (sum(cents for buyer, _, cents, _ in orders if buyer == name), goods)
            assert found == self._expected.get(name, (0, Counter())), f"{name} has {found}"
        for sale in sales:
            own = [(units, cents) for _, _, promotion_id, units, cents in lines if promotion_id == sale]
            promotion = await self.qiang.get_promotion(sale)
            # qiang counts no money for a sale without a price.
            money = sum(units * cents for units, cents in own) if promotion.price else 0
            in_shop = (sum(units for units, _ in own), money)
            revenue = sum(it.paid_cents - it.refunded_cents for it in promotion.revenue or ())
            assert in_shop == (promotion.confirmed, revenue), f"the shop has {in_shop} of {promotion}"

    async def end_scenario(self) -> None:
        await self.is_idle()
        while self._added_stock:
            sku, added = self._added_stock.popitem()
            query(self._database, self._buyer_class.ADD_STOCK, -added, sku)
        skus = set()
        while self._open_sales:
            await self.holds(sale := self._open_sales.pop(), 0)
            skus.update((await self.qiang.delete_promotion(sale)).sku_ids)
        for sku in skus:
            await self.shows(sku, PRODUCTS[sku].usual_cents)

    async def compare_everything(self) -> None:
        await self.compare_books(self._sales)
        alerts = query(self._database, self._buyer_class.ALERTS)
        assert {order_id for order_id, _ in alerts} == self._alerted, alerts
        sold = sum((units for _, units in self._expected.values()), Counter[str]())
        stock = dict(query(self._database, self._buyer_class.STOCK))
        assert stock == {sku: STOCK - sold[sku] for sku in PRODUCTS}, f"{stock} is left after selling {sold}"
