"""Runs the shop's web server and its background tasks."""

import argparse
import asyncio
import sqlite3

from aiohttp import web
from qiang import AsyncClient

from . import jobs, launch
from .checkout import Checkout
from .database import Database
from .feed import Feed
from .provider import Provider
from .web import create_app


async def serve(qiang: AsyncClient, arguments: argparse.Namespace) -> None:
    try:
        db, provider = Database(arguments.database), Provider(f"{arguments.database}.payments")
        db.fill_warehouse(arguments.stock)
    except sqlite3.Error as error:
        raise launch.StartError(f"cannot open the database {arguments.database}: {error}") from None
    view = qiang.sales_view("web")
    checkout = Checkout(qiang, view, db, provider)
    feed = Feed(checkout, db)
    await view.wait_until_fresh(launch.FIRST_PRICES_S)
    runner = web.AppRunner(create_app(checkout, view, arguments.proxies), access_log=None)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", arguments.port).start()
        launch.announce(runner.addresses[0][1], arguments)
        # If a task fails, for example after the cluster was restored from a backup, the shop must stop selling.
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(jobs.run_jobs(checkout, feed, db))
            tasks.create_task(jobs.pay_refunds_and_expire_orders(db, provider))
            tasks.create_task(feed.follow())
    finally:
        await runner.cleanup()


if __name__ == "__main__":
    launch.main("examples/shop/run", serve)
