"""Serves `examples/minimal/minimal_shop.py` over HTTP, as a web framework would, so that a scenario can kill it.

`POST /NAME` calls a method of `Site` with the JSON list in the body as its arguments. Its parameters disturb the call
at its steps, which are its SQL statements and the ends of its transactions. `crash_at=N` kills the process at the Nth
step, and `pause_s` waits at each, so that two calls overlap. `stall_at=N` waits for `resume` after the Nth transaction.
"""

import argparse
import asyncio
import contextlib
import functools
import json
import logging
import os
import random
import signal
import sqlite3
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from typing import Any
from unittest import mock

import qiang
from aiohttp import web

from minimal_shop import NOTICE_DELAY_MAX, SCHEMA, TIMEOUT_S, PaymentPage, Refused, Row, Shop, Sql, rows
from shop.provider import Provider

THREADS = 32


class Call(threading.local):
    """The call that this thread is running."""

    steps_until_crash = 0
    transactions_until_stall = 0
    pause_s = 0.0

    def step(self) -> None:
        self.steps_until_crash -= 1
        if self.steps_until_crash == 0:
            os.kill(os.getpid(), signal.SIGKILL)
        # `time.sleep` fails under libfaketime, which the nightly test of future dates uses.
        threading.Event().wait(random.uniform(self.pause_s / 2, self.pause_s))


call = Call()


def open_database(name: str) -> object:
    if not name.startswith(("postgres://", "postgresql://")):
        return name

    # Only the runs on PostgreSQL need this package.
    from psycopg_pool import ConnectionPool

    return ConnectionPool(name, open=True)


class Site(Shop):
    def __init__(self, arguments: argparse.Namespace) -> None:
        client = qiang.Client([arguments.qiang], token=os.environ["QIANG_TOKEN"], timeout=TIMEOUT_S)
        super().__init__(open_database(arguments.database), client, b"the secret of all processes")
        self._provider = Provider(arguments.provider)
        self._statements: list[str] = []
        self._stall: threading.Event | None = None

    @contextlib.contextmanager
    def transaction(self) -> Iterator[Sql]:
        with super().transaction() as sql:

            def disturbed(statement: str, *values: object) -> list[Row]:
                call.step()
                self._statements.append(statement)
                return sql(statement, *values)

            yield disturbed
        call.step()

        call.transactions_until_stall -= 1
        if call.transactions_until_stall == 0:
            self._stall = threading.Event()
            self._stall.wait()
            self._stall = None

    def is_stalled(self) -> bool:
        return bool(self._stall)

    def resume(self) -> None:
        if self._stall:
            self._stall.set()

    def queries(self) -> int:
        return len(self._statements)

    def writes(self) -> int:
        return sum(not it.startswith("SELECT") for it in self._statements)

    def run_timer(self, pin: str, order_id: str, minutes_ahead: int) -> bool:
        """Runs the timer as if that much time had passed."""
        with mock.patch("minimal_shop.NOTICE_DELAY_MAX", NOTICE_DELAY_MAX - timedelta(minutes=minutes_ahead)):
            return self.cancel_if_expired(pin, order_id)

    def buy_with_stale_reads(self, tables: dict[str, list[Row]], *form: Any) -> PaymentPage | Refused:
        """The click reads only these rows, as on a lagging replica. It still writes to the real database."""
        with contextlib.closing(sqlite3.connect(":memory:")) as replica:
            replica.executescript(SCHEMA)
            for table, table_rows in tables.items():
                for row in table_rows:
                    replica.execute(f"INSERT INTO {table} VALUES ({', '.join('?' * len(row))})", list(row.values()))

            with mock.patch.object(self, "sql", lambda statement, *values: rows(replica.execute(statement, values))):
                return self.buy(*form)

    def refund_at_provider(self) -> None:
        self.send_refunds(self._provider.refund)

    def run(self, name: str, values: list[Any], crash_at: int, stall_at: int, pause_s: float) -> Any:
        call.steps_until_crash = crash_at
        call.transactions_until_stall = stall_at
        call.pause_s = pause_s

        try:
            result = getattr(self, name)(*values)
        except qiang.ApiError as error:
            return {"code": error.code}
        except qiang.QiangError:
            return {"code": "unavailable"}
        except ValueError:
            return {"code": "ValueError"}
        return result._asdict() if isinstance(result, PaymentPage | Refused) else result


def main(arguments: argparse.Namespace) -> None:
    logging.basicConfig(filename=arguments.log)
    site, threads = Site(arguments), ThreadPoolExecutor(THREADS)

    async def handle(request: web.Request) -> web.Response:
        faults = int(request.query["crash_at"]), int(request.query["stall_at"]), float(request.query["pause_s"])
        result = threads.submit(site.run, request.match_info["name"], await request.json(), *faults)
        return web.json_response(await asyncio.wrap_future(result), dumps=functools.partial(json.dumps, default=str))

    app = web.Application()
    app.router.add_post("/{name}", handle)
    web.run_app(app, host="127.0.0.1", port=arguments.port, print=lambda _: print("Ctrl-C stops", flush=True))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("qiang", "database", "provider", "log"):
        parser.add_argument(f"--{name}", required=True)
    parser.add_argument("--port", type=int, required=True)
    main(parser.parse_args())
