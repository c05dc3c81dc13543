"""What both example shops need to start: their options, a demo cluster and the promotions."""

import argparse
import asyncio
import contextlib
import json
import logging
import os
import signal
import sqlite3
import ssl
import sys
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from datetime import UTC, datetime, timedelta

from qiang import ApiError, AsyncClient, Limits, Price, QiangError, UnavailableError

from .catalogue import CURRENCY, PRODUCTS
from .checkout import SETTLE_MARGIN

SLOT_LENGTH = timedelta(hours=2)
# The sale price of each product, for each time slot.
SLOTS = [{"earbuds": 19_900, "speaker": 32_900}, {"smartwatch": 99_900, "lamp": 12_900, "sneakers": 89_900}]
# How long a starting shop waits for the sales. Without them, it opens with its usual prices.
FIRST_PRICES_S = 5.0
# Raise this when either shop can no longer use its earlier tables. The examples have no migrations.
DATABASE_VERSION = 5

Serve = Callable[[AsyncClient, argparse.Namespace], Awaitable[None]]


class StartError(Exception):
    """The shop cannot start."""


def parse_arguments(program: str) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog=program,
        description="A storefront on qiang. QIANG_TOKEN has the cluster's token, and QIANG_CA names its CA's file.",
    )
    add = parser.add_argument
    add("--port", type=port, default=8080, help="the shop's port on 127.0.0.1 (default: %(default)s)")
    add("--qiang", metavar="URL", action="append", help="a node of a running cluster; repeat it for each node")
    add("--demo-port", metavar="PORT", type=port, default=7420, help="without --qiang: the demo cluster's first port")
    add("--database", metavar="FILE", help="with --qiang: keep the orders in this SQLite file")
    add("--stock", type=int, default=100, help="each product's units in a new warehouse (default: %(default)s)")
    add("--proxies", type=count, default=0, help="the number of proxies, including a CDN (default: %(default)s)")
    add = parser.add_argument_group("terms of the promotions, if they do not exist yet").add_argument
    add("--units", type=int, default=5, help="default: %(default)s")
    add("--starts-in", metavar="SECONDS", type=seconds, default=20, help="default: %(default)s")
    add("--pay-within", metavar="SECONDS", type=seconds, default=30, help="the time to pay (default: %(default)s)")
    arguments = parser.parse_args()
    if arguments.database and not arguments.qiang:
        parser.error("--database needs --qiang, because the demo cluster forgets its orders when it stops")
    return arguments


def port(text: str) -> int:
    if not 0 <= int(text) <= 65535:
        raise ValueError(text)
    return int(text)


def count(text: str) -> int:
    if int(text) < 0:
        raise ValueError(text)
    return int(text)


def seconds(text: str) -> int:
    if not 0 <= int(text) <= timedelta(days=365).total_seconds():
        raise ValueError(text)
    return int(text)


def tls_settings() -> ssl.SSLContext | None:
    """Trusts the CA in the file that QIANG_CA names. Without it, the client trusts the system's CAs."""
    path = os.environ.get("QIANG_CA")
    try:
        return ssl.create_default_context(cafile=path) if path else None
    except OSError as error:
        raise StartError(f"cannot read the CA {path}, which QIANG_CA names: {error.strerror}") from None


@contextlib.asynccontextmanager
async def demo_cluster(base_port: int) -> AsyncIterator[list[str]]:
    """Runs `qiang demo`, and yields the URLs of its nodes."""
    binary = os.environ.get("QIANG_BINARY", "qiang")
    command = [binary, "demo", "--base-port", str(base_port), "-o", "json"]
    try:
        demo = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    except OSError as error:
        raise StartError(f"cannot run {binary}: {error.strerror}. Use ./dev shop, or set QIANG_BINARY") from None
    try:
        ready = demo.stdout and await demo.stdout.readline()
        if not ready:
            raise StartError("the demo cluster did not start. If its ports are in use, choose others with --demo-port")
        nodes = json.loads(ready)["nodes"]
        print(f"To see a failover, kill the leader: node 1 has pid {nodes[0]['pid']}")
        yield [f"http://{node['http']}" for node in nodes]
    finally:
        with contextlib.suppress(ProcessLookupError):
            demo.terminate()
        await demo.wait()


async def plan_sales(qiang: AsyncClient, arguments: argparse.Namespace) -> None:
    """Creates the promotions of both time slots, unless an earlier run has created them."""
    first_start = datetime.now(UTC) + timedelta(seconds=arguments.starts_in)
    for number, prices in enumerate(SLOTS):
        starts_at = first_start + number * SLOT_LENGTH
        for sku, sale_cents in prices.items():
            product = PRODUCTS[sku]
            try:
                await qiang.get_promotion(f"{sku}-sale")
            except ApiError as error:
                if error.code != "promotion_not_found":
                    raise
                await qiang.create_promotion(
                    f"{sku}-sale",
                    title=product.title,
                    sku_ids=[sku],
                    quantity=arguments.units,
                    starts_at=starts_at,
                    ends_at=starts_at + SLOT_LENGTH,
                    limits=Limits(per_pin=1),
                    payment_timeout_ms=(arguments.pay_within + SETTLE_MARGIN.seconds) * 1000,
                    price=Price(original_cents=product.usual_cents, promotion_cents=sale_cents, currency=CURRENCY),
                )


def check_database(path: str) -> None:
    """Marks a new database with the version of its tables, and refuses any other version."""
    try:
        with contextlib.closing(sqlite3.connect(path)) as sql:
            if not sql.execute("SELECT 1 FROM sqlite_master").fetchone():
                sql.execute(f"PRAGMA user_version = {DATABASE_VERSION}")
            (version,) = sql.execute("PRAGMA user_version").fetchone()
    except sqlite3.Error as error:
        raise StartError(f"cannot open the database {path}: {error}") from None
    if version != DATABASE_VERSION:
        raise StartError(f"the database {path} is from another version of this shop. Start with a new --database")


def announce(port: int, arguments: argparse.Namespace) -> None:
    print(f"shop:    http://127.0.0.1:{port}")
    # The demo's first node is the leader, which the user may kill.
    print(f"console: {arguments.qiang[-1]}/console")
    print("Ctrl-C stops the shop.", flush=True)


async def prepare_and_serve(serve: Serve, arguments: argparse.Namespace) -> None:
    async with contextlib.AsyncExitStack() as stack:
        arguments.qiang = arguments.qiang or await stack.enter_async_context(demo_cluster(arguments.demo_port))
        arguments.database = arguments.database or f"{stack.enter_context(tempfile.TemporaryDirectory())}/shop.db"
        check_database(arguments.database)
        client = AsyncClient(arguments.qiang, token=os.environ.get("QIANG_TOKEN"), ssl=tls_settings())
        qiang = await stack.enter_async_context(client)
        try:
            await plan_sales(qiang, arguments)
        except UnavailableError as error:
            logging.warning("cannot create the promotions, and starts without qiang: %s", error)
        except ApiError as error:
            if error.code != "forbidden":
                raise
            logging.warning("cannot create the promotions, and sells those that exist: %s", error)
        await serve(qiang, arguments)


async def serve_until_stopped(serve: Serve, arguments: argparse.Namespace) -> None:
    serving = asyncio.create_task(prepare_and_serve(serve, arguments))
    for stop in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(stop, serving.cancel)
    with contextlib.suppress(asyncio.CancelledError):
        await serving


def main(program: str, serve: Serve) -> None:
    logging.basicConfig(format="shop: %(message)s")
    try:
        asyncio.run(serve_until_stopped(serve, parse_arguments(program)))
    except* (StartError, QiangError, OSError, ValueError, sqlite3.Error) as errors:
        failure = errors.exceptions[0]
    else:
        return
    sys.exit(f"shop: {failure}")
