"""Threads of the operating system, also where gevent has replaced threads with greenlets.

An event loop in a greenlet would count as running on the application's thread, and Django then refuses every query.
"""

import asyncio
import contextlib
import importlib
import selectors
import sys
import threading
from collections.abc import Callable
from typing import Any

# A wait without any timer would make gevent's loop exit, because it cannot know of other threads.
GEVENT_WAIT_S = 60.0


def _uses_gevent() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return bool(monkey and monkey.is_anything_patched())


def _original(module: str, name: str) -> Any:
    return sys.modules["gevent.monkey"].get_original(module, name)


def start_thread(run: Callable[[], None]) -> None:
    """The thread does not keep the process alive."""
    if _uses_gevent():
        _original("_thread", "start_new_thread")(run, ())
    else:
        threading.Thread(target=run, name="qiang-client", daemon=True).start()


def _blocking_selector() -> selectors.BaseSelector:
    """A selector that blocks its thread instead of switching to gevent's hub. Windows has no `poll`."""
    if sys.platform == "win32":
        return selectors.DefaultSelector()

    class BlockingSelector(selectors.PollSelector):
        _selector_cls = _original("select", "poll")

    return BlockingSelector()


class _GeventLoop(asyncio.SelectorEventLoop):
    """Waits and looks up host names without greenlets.

    At exit, Python stops the remaining threads. If one of them is inside a greenlet, the process aborts.
    """

    def __init__(self) -> None:
        super().__init__(_blocking_selector())

    def close(self) -> None:
        super().close()
        # gevent's sockets create a hub for their thread, although it never runs.
        importlib.import_module("gevent").get_hub().destroy(destroy_loop=True)

    async def getaddrinfo(self, *args: Any, **kwargs: Any) -> Any:
        result: asyncio.Future[Any] = self.create_future()

        def deliver(set_outcome: Callable[[Any], None], value: object) -> None:
            # The lookup may have been cancelled, and the loop closed.
            with contextlib.suppress(RuntimeError):
                self.call_soon_threadsafe(lambda: None if result.done() else set_outcome(value))

        def look_up() -> None:
            try:
                deliver(result.set_result, _original("socket", "getaddrinfo")(*args, **kwargs))
            except Exception as error:
                deliver(result.set_exception, error)

        start_thread(look_up)
        return await result


def new_loop() -> asyncio.AbstractEventLoop:
    return _GeventLoop() if _uses_gevent() else asyncio.new_event_loop()


def new_signal() -> tuple[Callable[[], object], Callable[[], object]]:
    """Returns `notify` for any thread, and `wait` for this one. Other greenlets keep running during the wait."""
    if not _uses_gevent():
        lock = threading.Lock()
        lock.acquire()
        return lock.release, lock.acquire
    loop = importlib.import_module("gevent").get_hub().loop
    event = importlib.import_module("gevent.event").Event()

    def wait() -> None:
        while not event.wait(GEVENT_WAIT_S):
            pass

    return lambda: loop.run_callback_threadsafe(event.set), wait
