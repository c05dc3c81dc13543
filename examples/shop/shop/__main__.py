"""Runs the shop's web server and its background tasks."""

import argparse
import asyncio
import sqlite3

from aiohttp import web
from qiang import AsyncClient

from . import launch
from .checkout import Checkout
from .database import Database
from .offers import Offers
from .provider import Provider
from .web import create_app


async def serve(qiang: AsyncClient, arguments: argparse.Namespace) -> None:
    try:
        db, provider = Database(arguments.database), Provider(f"{arguments.database}.payments")
        db.fill_warehouse(arguments.stock)
    except sqlite3.Error as error:
        raise launch.StartError(f"cannot open the database {arguments.database}: {error}") from None
    checkout, offers = Checkout(qiang, db, provider), Offers(qiang)
    await offers.refresh()
    runner = web.AppRunner(create_app(checkout, offers), access_log=None)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", arguments.port).start()
        launch.announce(runner.addresses[0][1], arguments)
        # If a task fails, for example after the cluster was restored from a backup, the shop must stop selling.
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(offers.keep_fresh())
            tasks.create_task(checkout.work_through_outbox())
            tasks.create_task(checkout.follow_changes())
    finally:
        await runner.cleanup()


if __name__ == "__main__":
    launch.main("examples/shop/run", serve)
