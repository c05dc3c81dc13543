"""Freezes the leader, and then kills it, while all clients sell at once with their default settings."""

import asyncio
import os
import signal
import time
from collections import Counter

from adapters import Adapter, Call, Client, Json, unique
from cluster import Cluster, until
from fixture import expect

CALL_MS_MAX = 2000
BUYERS = 6
# Each buyer finishes this many orders before and after each fault.
ORDERS_PER_PHASE = 5


class Shop:
    """The buyers of one client, and a reader of its change feed."""

    def __init__(self, adapter: Adapter) -> None:
        self.adapter = adapter
        self.promotion = unique("sale")
        self.calls: list[Call] = []
        self.orders = [0] * BUYERS
        self.expected: Counter[tuple[str, str]] = Counter()
        self.changes: list[Json] = []
        self.position: Json = {"cursor": "0"}
        self.reading = self.selling = True

    async def run(self, cluster: Cluster) -> None:
        c = await self.adapter.open(cluster.urls)
        await c("create_promotion", promotion_id=self.promotion, quantity=1_000_000)
        async with asyncio.TaskGroup() as buyers:
            for buyer in range(BUYERS):
                buyers.create_task(self._buy(c, buyer))
            while self.reading:
                await self._read(c, 20)
            self.selling = False
        if missing := self.expected.total() - len(self.changes):
            await self._read(c, missing)
        await self._read(c, None)
        self.counters = await c("get_promotion", self.promotion)

    async def _read(self, c: Client, count: int | None) -> None:
        end: Json = {"count": count} if count else {"follow": False}
        page = await c("changes", after=self.position, promotion_id=self.promotion, types=["order.*"], **end)
        self.changes += page["changes"]
        self.position = page["position"]

    async def _buy(self, c: Client, buyer: int) -> None:
        while self.selling:
            order, pays = unique("o"), buyer % 2 == 0
            self.calls.append(grab := c.grab(order, self.promotion))
            expect(await grab, granted=True)
            self.calls.append(close := c("confirm", order) if pays else c("cancel", order, reason="user"))
            expect(await close, ok=True)
            self.expected.update([(order, "order.granted"), (order, "order.confirmed" if pays else "order.returned")])
            self.orders[buyer] += 1
            # The pause leaves processor time for the nodes, which share the machine.
            await asyncio.sleep(0.05)

    def oldest_running_call(self) -> int:
        return next((i for i, call in enumerate(self.calls) if not call.outcome.done()), len(self.calls))

    def audit(self) -> AssertionError | None:
        seen = Counter((change["order_id"], change["type"]) for change in self.changes)
        orders, paid = sum(self.orders), sum(self.orders[::2])
        try:
            assert seen == self.expected, f"extra changes: {seen - self.expected}, missing: {self.expected - seen}"
            expect(self.counters, granted=orders, confirmed=paid, returned=orders - paid, held=0)
        except AssertionError as mismatch:
            return mismatch
        return None


async def run(cluster: Cluster, adapters: list[Adapter]) -> tuple[dict[str, BaseException | None], list[str]]:
    """Returns the result of each test, and the slowest calls."""
    shops = {shop: asyncio.create_task(shop.run(cluster)) for shop in map(Shop, adapters)}

    async def progress() -> None:
        goals = {shop: max(shop.orders) + ORDERS_PER_PHASE for shop in shops}
        await until(lambda: all(t.done() or min(s.orders) >= goals[s] for s, t in shops.items()), "all buyers continue")

    calls: dict[tuple[Shop, str], list[Call]] = {}
    fault_at: dict[str, float] = {}
    notes = []
    await progress()
    for name, fault in (("frozen", signal.SIGSTOP), ("killed", signal.SIGKILL)):
        pid = cluster.pids[await cluster.leader()]
        await progress()
        first = {shop: shop.oldest_running_call() for shop in shops}
        fault_at[name] = time.monotonic()
        os.kill(pid, fault)
        if fault == signal.SIGSTOP:
            try:
                await progress()
            finally:
                # The node now executes the requests that were stuck in its sockets.
                os.kill(pid, signal.SIGCONT)
            notes.append(f"the frozen leader continued after {time.monotonic() - fault_at[name]:.1f} s")
            await cluster.leader()
        await progress()
        calls |= {(shop, name): shop.calls[first[shop] :] for shop in shops}

    for shop in shops:
        shop.reading = False
    errors = await asyncio.gather(*(asyncio.wait_for(task, 60) for task in shops.values()), return_exceptions=True)
    results: dict[str, BaseException | None] = {}
    for shop, error in zip(shops, errors, strict=True):
        prefix = f"{shop.adapter.name}::failover::"
        for name in fault_at:
            test = f"{prefix}no_call_fails_or_takes_over_2_s_when_the_leader_is_{name}"
            results[test] = error
            if not error:
                ms, started_at = max((call.outcome.result()["ms"], call.started_at) for call in calls[shop, name])
                slowest = f"the slowest of {len(calls[shop, name])} calls took {ms:.0f} ms"
                notes.append(
                    f"{shop.adapter.name}, leader {name}: {slowest}, from {started_at - fault_at[name]:+.1f} s"
                )
                results[test] = AssertionError(notes[-1]) if ms > CALL_MS_MAX else None
        results[f"{prefix}each_order_is_granted_once_and_read_once_from_the_feed"] = error or shop.audit()
    return results, notes
