"""Two processes of `examples/minimal/minimal_shop.py` on one database: their buyers, their faults and their books.

Each scenario has its own product and its own sale. Jobs run only when it asks, and then in both processes at once.
"""

import asyncio
import contextlib
import csv
import dataclasses
import itertools
import os
import random
import signal
from collections.abc import AsyncIterator, Awaitable, Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import aiohttp
from qiang import ApiError, AsyncClient, Price

from minimal_shop import CURRENCY, SCHEMA, Row
from network import Network
from shop.provider import Provider
from stage import MONEY, WITHIN_S, eventually, query

STOCK = 100
PRICE = 1_000
IP = "203.0.113.9"
# The pause at each step of a race. It is far longer than a statement, so the two calls overlap.
RACE_PAUSE_S = 0.01


def price(cents: int, currency: str = CURRENCY) -> Price:
    return Price(original_cents=5 * PRICE, promotion_cents=cents, currency=currency)


def write_csv(path: str, rows: list[Row]) -> None:
    with Path(path).open("w") as file:
        csv.writer(file).writerows([rows[0].keys(), *(it.values() for it in rows)])


class Process:
    def __init__(self, command: list[str], port: int) -> None:
        self._command, self._url = [*command, f"--port={port}"], f"http://127.0.0.1:{port}"
        self._process: asyncio.subprocess.Process | None = None
        self.pause_s = 0.0

    async def start(self) -> None:
        self._process = await asyncio.create_subprocess_exec(*self._command, stdout=asyncio.subprocess.PIPE)
        assert self._process.stdout
        await self._process.stdout.readuntil(b"Ctrl-C stops")

    async def kill(self) -> None:
        if self._process:
            with contextlib.suppress(ProcessLookupError):
                self._process.kill()
            await self._process.wait()

    async def start_after_crash(self) -> None:
        assert self._process and await asyncio.wait_for(self._process.wait(), WITHIN_S) == -signal.SIGKILL
        await self.start()

    async def restart(self) -> None:
        await self.kill()
        await self.start()

    async def call(self, name: str, *values: object, crash_at: int = 0, stall_at: int = 0) -> Any:
        faults = {"crash_at": crash_at, "stall_at": stall_at, "pause_s": self.pause_s}
        async with aiohttp.request("POST", f"{self._url}/{name}", json=values, params=faults) as response:
            response.raise_for_status()
            return await response.json()


@dataclasses.dataclass
class Buyer:
    pin: str
    # Her last payment page.
    page: Row = dataclasses.field(default_factory=dict)

    @property
    def order_id(self) -> str:
        return str(self.page["order_id"])


class MinimalStage:
    def __init__(
        self, command: list[str], port: int, folder: str, url: str, qiang: AsyncClient, network: Network
    ) -> None:
        self.qiang, self.network = qiang, network
        self._folder, self._url = folder, url
        self._payments, self._log = f"{folder}/payments.db", Path(f"{folder}/shop.log")
        self._provider = Provider(self._payments)

        command = [*command, f"--provider={self._payments}", f"--log={self._log}"]
        self.first, self.second = self.processes = Process(command, port), Process(command, port + 1)
        self._numbers = itertools.count()
        # The id of the current sale, and of its product.
        self.sale_id = ""
        self.sku = ""
        # Whether the first process is killed during the next jobs.
        self.kills_shop = False

    async def start(self) -> None:
        await asyncio.gather(*(it.start() for it in self.processes))
        for statement in SCHEMA.split(";"):
            await self.sql(statement)

    async def close(self) -> None:
        for process in self.processes:
            await process.kill()

    def log(self) -> str:
        return self._log.read_text()

    async def sql(self, statement: str, *values: object) -> list[Row]:
        return list(await self.second.call("sql", statement, *values))

    async def in_both(self, name: str, *values: object) -> list[Any]:
        return await asyncio.gather(*(it.call(name, *values) for it in self.processes))

    @contextlib.asynccontextmanager
    async def runs_no(self, statements: str) -> AsyncIterator[None]:
        """Neither process runs any "queries", or any "writes", during the block."""
        before = await self.in_both(statements)
        yield
        assert (after := await self.in_both(statements)) == before, f"the {statements} rose from {before} to {after}"

    # Staff.

    async def sale(self, units: int, **terms: Any) -> None:
        await self.set_aside(units)
        await self.create(units, **terms)

    async def set_aside(self, units: int) -> None:
        """Starts the next sale, which qiang does not know yet."""
        number = next(self._numbers)
        self.sale_id, self.sku = f"sale-{number}", f"sku-{number}"
        await self.sql("INSERT INTO products VALUES (?, ?)", self.sku, STOCK)
        await self.second.call("set_aside", self.sale_id, self.sku, units)

    async def create(self, units: int, **terms: Any) -> None:
        terms = {"sku_ids": [self.sku], "price": price(PRICE), **terms}
        await self.qiang.create_promotion(self.sale_id, quantity=units, **terms)

    async def change(self, **terms: Any) -> None:
        if "add_quantity" in terms:
            terms["expected_version"] = (await self.qiang.get_promotion(self.sale_id)).version
        await self.qiang.merge_promotion(self.sale_id, **terms)

    async def move_pay_by(self, order_id: str, ahead: timedelta) -> None:
        assert await self.qiang.change_order(order_id, pay_by=datetime.now(UTC) + ahead)

    async def expire(self) -> None:
        """Lets the sale's only held order expire."""
        (order,) = [it async for it in self.qiang.list_orders(promotion_id=self.sale_id, state="held")]
        ahead = timedelta(seconds=0.1)
        while True:
            try:
                await self.move_pay_by(order.order_id, ahead)
                return await self.holds(0)
            except ApiError:
                # On a busy machine, the deadline can pass before the request arrives.
                ahead *= 2
                assert ahead.seconds < WITHIN_S

    async def end(self) -> None:
        async def has_ended() -> None:
            assert (await self.qiang.get_promotion(self.sale_id)).state == "ended"

        await self.change(ends_at=datetime.now(UTC))
        await eventually(has_ended)

    async def book_paid_orders(self) -> str:
        """Exports the sale's `paid` orders, and books them as after a restore. Returns the command's findings."""
        export = """SELECT order_id, pin, '0.0.0.0' AS ip, 'web' AS channel, sale_id AS promotion_id, quantity,
            quantity * unit_cents AS total_cents, 'CNY' AS currency, paid_at
            FROM orders WHERE state = 'paid' AND sale_id = ? ORDER BY paid_at"""
        path = f"{self._folder}/paid.csv"
        write_csv(path, await self.sql(export, self.sale_id))

        command = [os.environ["QIANG_BINARY"], "order", "recover", path, "--repair", "--yes"]
        command += [f"--server={self._url}", f"--token=@{self._folder}/cluster/admin.token"]
        process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        findings, _ = await process.communicate()
        return findings.decode()

    async def try_to_close(self) -> bool:
        is_closed: bool = await self.ask(self.first, "close_sale", self.sale_id)
        return is_closed

    async def job_logs(self) -> list[str]:
        """Runs the closing job, which must leave the sale open. Returns what it has logged about the sale."""
        before = len(self.log())
        assert await self.try_to_close() is False
        return [line for line in self.log()[before:].splitlines() if f" {self.sale_id}:" in line]

    # Buyers.

    def buyer(self) -> Buyer:
        return Buyer(f"buyer-{next(self._numbers)}")

    def form(self, buyer: Buyer, units: int = 1, cents: int = PRICE) -> tuple[object, ...]:
        return buyer.pin, IP, self.sale_id, self.sku, units, cents

    async def ask(self, process: Process, name: str, *values: object) -> Any:
        """The shop waits only briefly for qiang, so on a busy machine a call may need a retry."""
        results = []

        async def check() -> None:
            results.append(await process.call(name, *values))
            assert results[-1] != {"code": "unavailable"}

        await eventually(check)
        return results[-1]

    async def press(self, buyer: Buyer, name: str, *values: object, on: Process | None = None) -> str | None:
        """Returns the code of a refusal."""
        result = await self.ask(on or self.first, name, *values)
        if "code" in result:
            return str(result["code"])
        buyer.page = result
        return None

    async def buy(self, buyer: Buyer, units: int = 1, cents: int = PRICE, on: Process | None = None) -> str | None:
        return await self.press(buyer, "buy", *self.form(buyer, units, cents), on=on)

    async def press_pay(self, buyer: Buyer) -> str | None:
        return await self.press(buyer, "pay", buyer.pin, IP, buyer.order_id)

    async def cancel(self, buyer: Buyer) -> bool:
        is_cancelled: bool = await self.ask(self.first, "cancel", buyer.pin, buyer.order_id)
        return is_cancelled

    async def holder(self, units: int = 1) -> Buyer:
        buyer = self.buyer()
        assert (refusal := await self.buy(buyer, units)) is None, refusal
        return buyer

    async def comes_back(self, buyer: Buyer, units: int = 1, cents: int = PRICE) -> None:
        """On another device, she presses "Buy now", and then what the page offers, until she can pay."""
        result = await self.ask(self.second, "buy", *self.form(buyer, units, cents))
        if result.get("code") == "try_again":
            result = await self.ask(self.second, "buy", *self.form(buyer, units, cents))
        if result.get("code") == "unpaid_order":
            result = await self.ask(self.second, "pay", buyer.pin, IP, result["order_id"])
        assert "code" not in result, result
        buyer.page = result

    async def loses_answer(self, buyer: Buyer, units: int = 1) -> None:
        """qiang grants her units, and the process dies before it learns of that."""
        self.network.loses_responses = True
        attempt = asyncio.create_task(self.buy(buyer, units))
        await self.holds(units)

        attempt.cancel()
        await self.first.restart()
        self.network.loses_responses = False

    def charge(self, buyer: Buyer) -> tuple[str, str, int]:
        """She pays on her page. Returns the provider's notice."""
        payment_id = f"{buyer.pin}/{next(self._numbers)}"
        self._provider.charge(payment_id, buyer.page["cents"], buyer.pin)
        return buyer.order_id, payment_id, buyer.page["cents"]

    async def pays(self, buyer: Buyer) -> tuple[str, str, int]:
        await self.first.call("record_payment", *(notice := self.charge(buyer)))
        return notice

    async def customer(self, units: int = 1) -> Buyer:
        await self.pays(buyer := await self.holder(units))
        await self.gets(buyer, units)
        return buyer

    # Faults.

    async def race(self, *calls: Awaitable[Any]) -> list[Any]:
        for process in self.processes:
            process.pause_s = RACE_PAUSE_S
        results = await asyncio.gather(*calls)

        for process in self.processes:
            process.pause_s = 0
        return results

    @contextlib.asynccontextmanager
    async def stalls_at(self, transaction: int, name: str, *values: object) -> AsyncIterator[asyncio.Task[Any]]:
        """Runs the block after this transaction of the call. Yields the call, which is done if it has fewer."""
        call = asyncio.create_task(self.first.call(name, *values, stall_at=transaction))

        async def check() -> None:
            assert call.done() or await self.first.call("is_stalled")

        await eventually(check)
        yield call
        await self.first.call("resume")
        await call

    async def dies_at(self, step: int, name: str, *values: object) -> bool:
        """Returns False if the call has fewer steps, and has finished."""
        while True:
            try:
                if await self.first.call(name, *values, crash_at=step) != {"code": "unavailable"}:
                    return False
            except (aiohttp.ServerDisconnectedError, aiohttp.ClientOSError):
                await self.first.start_after_crash()
                return True

    async def run_jobs(self) -> None:
        if self.kills_shop:
            print("  killing the shop")
            self.kills_shop = False
            await self.dies_at(random.randint(1, 6), "settle_payments")

        async def check() -> None:
            for job in ("settle_payments", "refund_at_provider"):
                await self.in_both(job)
            jobs = "SELECT order_id FROM orders WHERE state = 'paid' UNION SELECT refund_id FROM refunds WHERE sent = 0"
            assert not (left := await self.sql(jobs)), left

        await eventually(check)

    # The books.

    async def shows(self, offers: dict[str, int]) -> None:
        async def check() -> None:
            assert (shown := await self.first.call("offers", self.sku)) == offers, shown

        await eventually(check)

    async def holds(self, units: int) -> None:
        async def check() -> None:
            assert (sale := await self.qiang.get_promotion(self.sale_id)).held == units, sale

        await eventually(check)

    async def total(self, column: str, rows: str, value: str) -> int:
        return sum(row[column] for row in await self.sql(f"SELECT {column} FROM {rows} = ?", value))

    async def stocks(self) -> tuple[int, int]:
        """The ordinary stock, and the units that are set aside."""
        ordinary = await self.total("units", "products WHERE sku", self.sku)
        return ordinary, await self.total("units", "sales WHERE sku", self.sku)

    def money(self, buyer: Buyer) -> int:
        """What the provider has charged her, less its refunds."""
        return sum(
            cents for payment_id, cents in query(self._payments, MONEY) if payment_id.startswith(f"{buyer.pin}/")
        )

    async def units(self, buyer: Buyer) -> int:
        return await self.total("kept", "orders WHERE state = 'settled' AND pin", buyer.pin)

    async def gets(self, buyer: Buyer, units: int, cents: int = PRICE) -> None:
        """After the jobs, she has these units, and has paid this price for each and nothing more."""
        await self.run_jobs()
        assert (found := (await self.units(buyer), self.money(buyer))) == (units, units * cents), found

    async def reasons(self, buyer: Buyer) -> list[str]:
        refunds = await self.sql("SELECT reason FROM refunds WHERE payment_id LIKE ?", f"{buyer.pin}/%")
        return [it["reason"] for it in refunds]

    async def compare_books(self, only_in_qiang: int = 0) -> None:
        """No unit is lost or made, and qiang has sold what the shop has. It is not told of returns."""
        await self.run_jobs()
        gone = await self.total("kept", "orders WHERE state != 'returned' AND sku", self.sku)
        assert sum(stocks := await self.stocks()) + gone == STOCK, f"{stocks} are in stock, and {gone} are gone"

        sold = await self.total("kept", "orders WHERE sku", self.sku)
        sale = await self.qiang.get_promotion(self.sale_id)
        assert (sale.confirmed, sale.held) == (sold + only_in_qiang, 0), f"the shop has sold {sold} of {sale}"


# A scenario returns the units that qiang has sold and the shop has not, if there are any.
Scenario = Callable[[MinimalStage], Awaitable[int | None]]
