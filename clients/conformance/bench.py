"""Measures the CPU time of a rush through each client, beside Redis. `clients/check bench` calls it. It needs Linux.

Each system has four servers. Each language has one program, with the arguments NODE_URLS REDIS_PORTS SCRIPT_SHA. It
first prints the names of its Redis client and its bare HTTP client, separated by a comma. Then, for each line
`SYSTEM LOAD SALE PROMOTIONS FIRST CALLERS SECONDS` on stdin, it prints `BUYERS GRANTED`.

SYSTEM is "qiang", "redis", or "http" for the language's bare HTTP client. Buyers are numbered from FIRST, and buyer N
wants the promotion `SALE-{N mod PROMOTIONS}`. A buyer of the load "read" reads once. In a "rush", a buyer reads three
times and then grabs. Redis gets `HGET` on all servers, and the script on its master.

The system "view" is "qiang" with reads from a view of the channel `app`. Each promotion's id is also its SKU. A program
opens the view and waits for it at the first such line, and closes it at the first line of another system.
"""

import argparse
import asyncio
import contextlib
import http.client
import json
import os
import re
import shlex
import shutil
import socket
import statistics
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from adapters import unique
from cluster import Cluster, demo, free_base_port, until

SCRIPT = Path(__file__).parents[2] / "loadtest/peers/redis/q_min.lua"
UNITS = 1000
PROMOTIONS_MANY = 1000
VIEW_SIZES = (PROMOTIONS_MANY, 10_000)
# The polls from which the cost in the nodes is measured.
VIEW_POLLS = 100
# Only these clients have a JIT compiler, which needs a long warm-up.
WARM_UP_S = {"Java": 72, "TypeScript": 16}
# The kernel counts CPU time in steps of 10 ms.
ROUND_MIN_S = 0.5


@dataclass
class Row:
    title: str
    load: str
    promotions: int
    # The system beside qiang.
    peer: str
    system: str = "qiang"


ROWS = [
    Row("A read of one hot promotion", "read", 1, "redis"),
    Row("A read that is not shared", "read", PROMOTIONS_MANY, "http"),
    Row("A buyer in a rush on one hot promotion", "rush", 1, "redis"),
    Row(f"A buyer in a rush over {PROMOTIONS_MANY:,} promotions", "rush", PROMOTIONS_MANY, "redis"),
    Row(f"The same rush over {PROMOTIONS_MANY:,} promotions, with a view", "rush", PROMOTIONS_MANY, "redis", "view"),
]


@dataclass
class Redis:
    ports: list[int]
    pids: list[int] = field(default_factory=list)

    def ask(self, *words: object, server: int = 0) -> bytes:
        parts = [str(word).encode() for word in words]
        with socket.create_connection(("127.0.0.1", self.ports[server])) as connection:
            connection.sendall(b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%b\r\n" % (len(p), p) for p in parts))
            return connection.recv(1 << 16)

    def has(self, key: str) -> bool:
        with contextlib.suppress(OSError):
            return all(self.ask("EXISTS", key, server=server) == b":1\r\n" for server in range(len(self.ports)))
        return False

    def is_up(self) -> bool:
        with contextlib.suppress(OSError):
            return self.ask("PING") == b"+PONG\r\n"
        return False


@contextlib.asynccontextmanager
async def replicated_redis(server: str, folder: Path) -> AsyncIterator[Redis]:
    base = free_base_port()
    redis = Redis(list(range(base, base + 4)))
    async with contextlib.AsyncExitStack() as stack:
        for port in redis.ports:
            options = f"--bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always --repl-diskless-sync no"
            options += "" if port == base else f" --replicaof 127.0.0.1 {base}"
            process = await asyncio.create_subprocess_exec(
                server, *options.split(), cwd=tempfile.mkdtemp(dir=folder), stdout=subprocess.DEVNULL
            )
            stack.push_async_callback(process.wait)
            stack.callback(process.kill)
            redis.pids.append(process.pid)
        await until(redis.is_up, f"{server} has started")
        yield redis


@dataclass
class Sale:
    """The same promotions in both systems, with each system's buyers and grants so far."""

    name: str
    promotions: int
    buyers: Counter[str] = field(default_factory=Counter)
    granted: Counter[str] = field(default_factory=Counter)


def cpu_seconds(pids: list[int]) -> float:
    """User and system time, of all threads."""
    ticks = [tick for pid in pids for tick in Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


@contextlib.asynccontextmanager
async def started(command: list[str]) -> AsyncIterator[tuple[asyncio.subprocess.Process, str]]:
    """A program and its first line."""
    program = await asyncio.create_subprocess_exec(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        assert program.stdout
        names = (await program.stdout.readline()).decode().strip()
        assert names, f"{command} has failed to start"
        yield program, names
    finally:
        with contextlib.suppress(ProcessLookupError):
            program.kill()
        await program.wait()


async def send(program: asyncio.subprocess.Process, *words: object) -> list[int]:
    assert program.stdin and program.stdout
    program.stdin.write(" ".join(map(str, words)).encode() + b"\n")
    result = await program.stdout.readline()
    assert result, f"the program has failed at {words}"
    return list(map(int, result.split()))


def poll(connection: http.client.HTTPConnection, known: dict[str, tuple[str, str]]) -> int:
    """Reads all pages as a view does, and returns the bytes of the responses. `known` has each tag and next cursor."""
    size, after = 0, ""
    while True:
        headers = {"if-none-match": known[after][0]} if after in known else {}
        connection.request("GET", f"/v1/availability/list?all=true&current=true&channel=app{after}", headers=headers)
        response = connection.getresponse()
        body = response.read()
        size += len(body) + len(str(response.headers))
        if response.status != 304:
            cursor = json.loads(body)["next"]
            known[after] = response.headers["etag"], f"&after={cursor}" if cursor else ""
        if not (after := known[after][1]):
            return size


@dataclass
class Bench:
    arguments: argparse.Namespace
    cluster: Cluster
    redis: Redis

    async def new_sale(self, promotions: int) -> Sale:
        sale = Sale(unique("sale"), promotions)
        ids, quantity = [f"{sale.name}-{number}" for number in range(promotions)], max(UNITS // promotions, 1)
        price = {"original_cents": 900, "promotion_cents": 500, "currency": "CNY"}
        terms = {"quantity": quantity, "price": price, "payment_timeout_ms": 86_400_000}

        def create(name: str) -> None:
            # A hot promotion has no SKU, which keeps it out of the views.
            self.cluster.post("/v1/promotions", terms | {"promotion_id": name, "sku_ids": [name] * (promotions > 1)})

        with ThreadPoolExecutor(16) as threads:
            list(threads.map(create, ids))
        for name in ids:
            self.redis.ask("HSET", name, "b", quantity)
        await until(partial(self.redis.has, ids[-1]), "the replicas have the sale")
        return sale

    async def measure(
        self, program: asyncio.subprocess.Process, system: str, load: str, sale: Sale, seconds: float
    ) -> tuple[float, float]:
        """The microseconds of CPU time for each buyer, in the client and in the servers."""
        stock = "qiang" if system == "view" else system
        groups = [program.pid], (self.redis if system == "redis" else self.cluster).pids
        before = [cpu_seconds(pids) for pids in groups]
        words = system, load, sale.name, sale.promotions, sale.buyers[stock], self.arguments.callers, seconds
        buyers, granted = await send(program, *words)
        if load == "rush":
            sale.buyers[stock] += buyers
            sale.granted[stock] += granted
            assert sale.granted[stock] == min(UNITS, sale.buyers[stock]), f"{system} has sold wrongly: {sale}"
        client, servers = ((cpu_seconds(p) - start) * 1e6 / buyers for p, start in zip(groups, before, strict=True))
        return client, servers

    async def round(self, program: asyncio.subprocess.Process, row: Row, many: Sale, seconds: float) -> list[float]:
        """The costs of qiang's client and servers, and then those of the peer."""
        sale = await self.new_sale(1) if row.promotions == 1 else many
        ours = await self.measure(program, row.system, row.load, sale, seconds)
        return [*ours, *await self.measure(program, row.peer, row.load, sale, seconds)]

    async def compare(self, name: str, command: list[str], many: Sale) -> None:
        options = self.arguments
        rows = [row for row in ROWS if re.search(options.only, f"{name} | {row.title}")]
        if not rows:
            return
        async with started(command) as (program, names):
            peers = dict(zip(("redis", "http"), names.split(","), strict=True))
            # A JIT compiler starts again at each new kind of load, and when compiled code first meets a new sale.
            warm_up_rows = rows * 2 if name in WARM_UP_S else rows
            warm_up_s = (options.warm_up or WARM_UP_S.get(name, 0)) / (2 * len(warm_up_rows))
            for row in warm_up_rows:
                await self.round(program, row, many, max(warm_up_s, ROUND_MIN_S))
            for row in rows:
                seconds = options.seconds if row.load == "rush" else options.read_seconds
                rounds = [await self.round(program, row, many, seconds) for _ in range(options.rounds)]
                medians = [statistics.median(column) for column in zip(*rounds, strict=True)]
                ours, theirs = medians[:2], medians[2:]
                costs = [f"{client:.2f} + {servers:.2f}" for client, servers in (ours, theirs)]
                ratios = f"{ours[0] / theirs[0]:.2f} | {sum(ours) / sum(theirs):.2f}"
                print(f"| {name} | {row.title} | {costs[0]} | {peers[row.peer]} | {costs[1]} | {ratios} |", flush=True)

    def poll_cost(self, is_changing: bool) -> list[str]:
        """The kilobytes of one poll, and its milliseconds of CPU time in the node that serves it."""
        with contextlib.closing(http.client.HTTPConnection(self.cluster.urls[0].removeprefix("http://"))) as connection:
            known: dict[str, tuple[str, str]] = {}
            poll(connection, known)
            before, start = cpu_seconds(self.cluster.pids[:1]), time.monotonic()
            sizes = [poll(connection, {} if is_changing else known) for _ in range(VIEW_POLLS)]
        busy = cpu_seconds(self.cluster.pids[:1])
        # The node's other work in the same time does not count.
        time.sleep(time.monotonic() - start)
        used_s = (busy - before) - (cpu_seconds(self.cluster.pids[:1]) - busy)
        return [f"{statistics.median(sizes) / 1000:,.1f}", f"{used_s * 1000 / VIEW_POLLS:.1f}"]

    async def keep_changing(self, ids: list[str], seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            for name in ids:
                path = f"/v1/promotions/{name}"
                change = {"add_quantity": 1, "expected_version": (await self.cluster.read(path))["version"]}
                await asyncio.to_thread(self.cluster.post, path, change, "PATCH")
            await asyncio.sleep(0.25)

    async def view_costs(self, commands: list[list[str]], sales: list[Sale], is_changing: bool) -> list[str]:
        """The milliseconds of CPU time for each second, in each program, while it only keeps a view."""
        ids = sorted(f"{sale.name}-{number}" for sale in sales for number in range(sale.promotions))
        one_of_each_page = ids[::1000] if is_changing else []
        async with contextlib.AsyncExitStack() as stack:
            programs = [(await stack.enter_async_context(started(command)))[0] for command in commands]
            for program in programs:
                await send(program, "view", "read", sales[0].name, 1, 0, 1, 0)
            await self.keep_changing(one_of_each_page, self.arguments.warm_up or self.arguments.seconds)
            before, start = [cpu_seconds([program.pid]) for program in programs], time.monotonic()
            await self.keep_changing(one_of_each_page, self.arguments.seconds)
            used = [cpu_seconds([program.pid]) - earlier for program, earlier in zip(programs, before, strict=True)]
            return [f"{seconds * 1000 / (time.monotonic() - start):.0f}" for seconds in used]

    async def measure_views(self, commands: dict[str, list[str]], many: Sale) -> None:
        print("\nThe cost of a view: of one poll, and then each client's milliseconds of CPU time per second\n")
        columns = ["Sales", "Changed pages", "KB of a poll", "ms of a poll in its node", *commands]
        print("|", " | ".join(columns), "|\n" + "|---" * len(columns) + "|")
        sales = [many]
        for size in VIEW_SIZES:
            if missing := size - sum(sale.promotions for sale in sales):
                sales.append(await self.new_sale(missing))
            for is_changing in (False, True):
                cells = await asyncio.to_thread(self.poll_cost, is_changing)
                cells += await self.view_costs(list(commands.values()), sales, is_changing)
                print(f"| {size:,} | {'All' if is_changing else 'None'} | {' | '.join(cells)} |", flush=True)


async def run(arguments: argparse.Namespace, server: str, folder: Path) -> None:
    async with demo(arguments.qiang, folder, 4) as cluster, replicated_redis(server, folder) as redis:
        await cluster.leader()
        bench = Bench(arguments, cluster, redis)
        sha = redis.ask("SCRIPT", "LOAD", SCRIPT.read_text()).split()[1].decode()
        many = await bench.new_sale(PROMOTIONS_MANY)
        print(f"Microseconds of CPU time, as client + servers, with {arguments.callers} callers and {server}\n")
        print(
            "| Client | Cost of | qiang | Peer | Peer's cost | Ratio, client | Ratio, in total |\n" + "|---" * 7 + "|"
        )
        targets = [",".join(cluster.urls), ",".join(map(str, redis.ports)), sha]
        commands = {name: shlex.split(command) + targets for name, command in arguments.program}
        for name, command in commands.items():
            await bench.compare(name, command, many)
        if re.search(arguments.only, "The cost of a view"):
            await bench.measure_views(commands, many)


def main() -> None:
    parser = argparse.ArgumentParser(prog="clients/check bench", description="Measures a rush through each client.")
    parser.add_argument("--qiang", required=True, help=argparse.SUPPRESS)
    parser.add_argument("--program", nargs=2, action="append", default=[], help=argparse.SUPPRESS)
    parser.add_argument("--callers", type=int, default=64, help="concurrent callers (default: 64)")
    parser.add_argument("--warm-up", type=float, help="seconds for each client (default: depends on the language)")
    parser.add_argument("--seconds", type=float, default=10, help="length of one round of a rush (default: 10)")
    parser.add_argument("--read-seconds", type=float, default=3, help="length of one round of reads (default: 3)")
    parser.add_argument("--rounds", type=int, default=3, help="rounds, of which the median counts (default: 3)")
    parser.add_argument("--only", default="", metavar="REGEX", help="measure only the rows that match")
    arguments = parser.parse_args()
    if min(arguments.callers, arguments.rounds) < 1 or min(arguments.read_seconds, arguments.seconds) < ROUND_MIN_S:
        parser.error(f"it needs at least one caller and one round of {ROUND_MIN_S} seconds")
    server = next(filter(shutil.which, ("valkey-server", "redis-server")), None)
    if not server:
        parser.error("neither valkey-server nor redis-server is installed")
    with tempfile.TemporaryDirectory(prefix="qiang-clients-") as folder:
        asyncio.run(run(arguments, server, Path(folder)))


main()
