"""Uses the blocking client as a worker of `gunicorn -k gevent` does. The argument is the URL of a mock node.

The mock responds only when it has the confirms of all greenlets, so none may block the others while it waits.
"""

import importlib
import sys

importlib.import_module("gevent.monkey").patch_all()

import asyncio  # noqa: E402

import qiang  # noqa: E402

gevent = importlib.import_module("gevent")


def view(client: qiang.Client, order_id: str) -> bool:
    confirmed = client.confirm(order_id).ok
    # Django refuses every database query if this finds a loop.
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return confirmed
    raise AssertionError("an event loop runs on the application's thread")


# A greenlet is true once it has started. If the hub ran on the client's thread, the process could abort at exit.
hub_runs: list[bool] = []
with qiang.Client(
    [sys.argv[1]], timeout=30, hedge_delay=30, on_attempt=lambda _: hub_runs.append(bool(gevent.get_hub()))
) as closed:
    views = [gevent.spawn(view, closed, f"o-{number}") for number in range(3)]
    assert all(greenlet.get() for greenlet in views)
assert set(hub_runs) == {False}, hub_runs
# A client that is never closed must not keep the process alive.
assert view(qiang.Client([sys.argv[1]], timeout=30), "last")
print("ok")
