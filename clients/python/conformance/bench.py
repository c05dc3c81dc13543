"""The buyers of ../../conformance/bench.py, beside redis-py. The first argument is "async" or "blocking"."""

import asyncio
import http.client
import importlib
import itertools
import json
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import aiohttp

import qiang

STYLE, URLS, PORTS, SHA = sys.argv[1], sys.argv[2].split(","), sys.argv[3].split(","), sys.argv[4]
IP, NO_LIMIT = "203.0.113.9", 10**9
# Only `clients/check bench` installs it.
redis = importlib.import_module("redis.asyncio" if STYLE == "async" else "redis")
servers = [redis.Redis(host="127.0.0.1", port=int(port)) for port in PORTS]


class Round:
    def __init__(self, line: str) -> None:
        self.system, load, self._sale, promotions, first, callers, seconds = line.split()
        self.is_rush, self.callers = load == "rush", range(int(callers))
        self.reads = range(3 if self.is_rush else 1)
        self._promotions, self._first, self._numbers = int(promotions), int(first), itertools.count(int(first))
        self._end = time.monotonic() + float(seconds)

    def buyers(self) -> Iterator[tuple[str, str]]:
        """The order id and the promotion of each buyer."""
        while time.monotonic() < self._end:
            number = next(self._numbers)
            yield f"{self._sale}-o{number}", f"{self._sale}-{number % self._promotions}"

    def report(self, granted: int) -> None:
        print(next(self._numbers) - self._first, granted, flush=True)


class Views:
    """Has a view only while the rounds need one."""

    def __init__(self) -> None:
        self.current: Any = None

    def prepare(self, run: Round, client: qiang.AsyncClient | qiang.Client) -> None:
        if run.system == "view":
            self.current = self.current or client.sales_view("app")
        elif self.current:
            self.current.close()
            self.current = None

    def read(self, promotion: str) -> None:
        (sale,) = self.current.sales(promotion)
        int(sale.remaining)


views = Views()


def redis_grab(order: str, promotion: str) -> Any:
    return servers[0].evalsha(SHA, 1, promotion, f"r:{order}", f"p:{order}", f"i:{IP}", 1, NO_LIMIT, 1, NO_LIMIT, 0)


async def async_caller(run: Round, server: int, client: qiang.AsyncClient, session: aiohttp.ClientSession) -> int:
    granted = 0
    for order, promotion in run.buyers():
        for _ in run.reads:
            if run.system == "qiang":
                await client.availability(promotion)
            elif run.system == "view":
                views.read(promotion)
            elif run.system == "redis":
                int(await servers[server].hget(promotion, "b"))
            else:
                async with session.get(f"{URLS[server]}/v1/availability?promotion_id={promotion}") as response:
                    int(json.loads(await response.read())["remaining"])
        if run.is_rush and run.system != "redis":
            granted += bool(await client.grab(order_id=order, pin=order, ip=IP, channel="app", items={promotion: 1}))
        elif run.is_rush:
            granted += await redis_grab(order, promotion) == 1
    return granted


def blocking_caller(run: Round, server: int, client: qiang.Client) -> int:
    granted, connection = 0, http.client.HTTPConnection(URLS[server].removeprefix("http://"))
    for order, promotion in run.buyers():
        for _ in run.reads:
            if run.system == "qiang":
                client.availability(promotion)
            elif run.system == "view":
                views.read(promotion)
            elif run.system == "redis":
                int(servers[server].hget(promotion, "b"))
            else:
                connection.request("GET", f"/v1/availability?promotion_id={promotion}")
                int(json.load(connection.getresponse())["remaining"])
        if run.is_rush and run.system != "redis":
            granted += bool(client.grab(order_id=order, pin=order, ip=IP, channel="app", items={promotion: 1}))
        elif run.is_rush:
            granted += redis_grab(order, promotion) == 1
    connection.close()
    return granted


async def serve_async() -> None:
    async with qiang.AsyncClient(URLS) as client, aiohttp.ClientSession() as session:
        while line := await asyncio.to_thread(sys.stdin.readline):
            run = Round(line)
            views.prepare(run, client)
            assert not views.current or await views.current.wait_until_fresh(60)
            callers = [async_caller(run, caller % len(URLS), client, session) for caller in run.callers]
            run.report(sum(await asyncio.gather(*callers)))


def serve_blocking() -> None:
    with qiang.Client(URLS) as client:
        for run in map(Round, sys.stdin):
            views.prepare(run, client)
            assert not views.current or views.current.wait_until_fresh(60)
            with ThreadPoolExecutor(len(run.callers)) as threads:
                callers = [threads.submit(blocking_caller, run, caller % len(URLS), client) for caller in run.callers]
            run.report(sum(caller.result() for caller in callers))


if STYLE == "async":
    print("redis-py,aiohttp", flush=True)
    asyncio.run(serve_async())
else:
    print("redis-py,http.client", flush=True)
    serve_blocking()
