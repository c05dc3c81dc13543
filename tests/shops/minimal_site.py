"""Serves `examples/minimal/minimal_shop.py` over HTTP, as a web framework would, so that a scenario can kill it.

`POST /NAME` calls a method of `Site`, or else of its shop, with the JSON list in the body as its arguments.
"""

import argparse
import asyncio
import contextlib
import dataclasses
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import qiang
from aiohttp import web

from minimal_shop import TIMEOUT_S, Db, Shop, one
from shop.catalogue import PRODUCTS
from shop.provider import DeclinedError, Provider

# The points at which `Site.close_sale` can kill its process.
CRASHES = ("before the removal", "after the removal", "during the move", "after the move")
planned_crash = threading.local()


def crash_if_planned(point: str) -> None:
    if getattr(planned_crash, "point", None) == point:
        os.kill(os.getpid(), signal.SIGKILL)


class CrashingClient(qiang.Client):
    def change_promotion(self, *arguments: Any, **options: Any) -> qiang.Promotion:
        crash_if_planned("before the removal")
        sale = super().change_promotion(*arguments, **options)
        crash_if_planned("after the removal")
        return sale


class CrashingShop(Shop):
    @contextlib.contextmanager
    def transaction(self) -> Iterator[Db]:
        def trace(statement: str) -> None:
            if statement.startswith("DELETE FROM set_aside"):
                crash_if_planned("during the move")

        with super().transaction() as db:
            db.set_trace_callback(trace)
            yield db


class Site:
    def __init__(self, arguments: argparse.Namespace) -> None:
        self._provider = Provider(f"{arguments.database}.payments")
        self._staff = CrashingClient([arguments.qiang], token=os.environ["STAFF_TOKEN"])
        client = qiang.Client([arguments.qiang], token=os.environ["QIANG_TOKEN"], timeout=TIMEOUT_S)
        self.shop = CrashingShop(arguments.database, client, self._provider.refund)
        with self.shop.transaction() as db:
            for sku, product in PRODUCTS.items():
                row = (sku, product.usual_cents, arguments.stock, product.is_sale_only)
                db.execute("INSERT OR IGNORE INTO products VALUES (?, ?, ?, ?)", row)

    def offer(self, sku: str) -> dict[str, Any]:
        with self.shop.transaction() as db:
            return dataclasses.asdict(self.shop.offer(db, sku))

    def show_cart(self, cart_id: str) -> dict[str, int]:
        return {line["sku"]: line["total_cents"] for line in self.shop.show_cart(cart_id)}

    def check_out(self, cart_id: str, ip: str, percent_off: int) -> dict[str, Any] | str:
        page = self.shop.check_out(cart_id, ip, percent_off)
        return page if isinstance(page, str) else dataclasses.asdict(page) | {"deadline": page.deadline.isoformat()}

    def give_up(self, cart_id: str) -> None:
        """The guide makes this optional, so the program lacks it."""
        with self.shop.transaction() as db:
            (order_id,) = one(db, "SELECT order_id FROM carts WHERE cart_id = ?", cart_id)
        self.shop.qiang.cancel(order_id, reason="user")

    def pay(self, payment_id: str, cents: int, card: str) -> str | None:
        try:
            fingerprint = self._provider.charge(payment_id, cents, card)
        except DeclinedError:
            return "declined"
        self.shop.record_payment(payment_id, fingerprint)
        return None

    def close_sale(self, promotion_id: str, crash: str | None, with_shop_token: bool) -> bool | str:
        """Returns the code of an error."""
        planned_crash.point = crash
        try:
            if is_closed := self.shop.close_sale(self.shop.qiang if with_shop_token else self._staff, promotion_id):
                crash_if_planned("after the move")
            return is_closed
        except qiang.ApiError as error:
            return error.code
        finally:
            planned_crash.point = None


def repeat(work: Callable[[], None]) -> None:
    while True:
        work()
        time.sleep(0.05)


def main(arguments: argparse.Namespace) -> None:
    site, threads = Site(arguments), ThreadPoolExecutor(max_workers=32)
    for work in (site.shop.settle_payments, site.shop.pay_refunds):
        threading.Thread(target=repeat, args=(work,), daemon=True).start()

    async def call(request: web.Request) -> web.Response:
        name, values = request.match_info["name"], await request.json()
        method = getattr(site, name, None) or getattr(site.shop, name)
        return web.json_response(await asyncio.wrap_future(threads.submit(method, *values)))

    app = web.Application()
    app.router.add_post("/{name}", call)
    web.run_app(app, host="127.0.0.1", port=arguments.port, print=lambda _: print("Ctrl-C stops", flush=True))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("qiang", "database"):
        parser.add_argument(f"--{name}", required=True)
    for name in ("port", "stock", "proxies"):
        parser.add_argument(f"--{name}", type=int, required=True)
    main(parser.parse_args())
