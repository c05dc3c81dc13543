"""The blocking client. It runs an `AsyncClient` in a background thread, so the calls of all threads share batches."""

import asyncio
import contextlib
import contextvars
import functools
import os
import threading
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Sequence
from ssl import SSLContext
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from ._client import AsyncClient
from ._errors import UnavailableError
from ._feed import AsyncChangeFeed
from ._results import Attempt, FeedPosition
from ._sales_view import WAIT_STEP_S, BaseSalesView, Snapshot
from ._threads import new_loop, new_signal, start_thread
from ._types import Change

P = ParamSpec("P")
T = TypeVar("T")


class _Worker:
    """An event loop in a thread of its own, with its client. The first call starts the thread."""

    def __init__(self, client: AsyncClient) -> None:
        self.client = client
        self._closed = False
        self._lock = threading.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._on_exit: Callable[[], object] | None = None
        # Waking the loop costs a system call, so one wake-up starts all calls that have arrived by then.
        self._arrivals: deque[Callable[[], None]] = deque()
        self._is_woken = False

    def _started_loop(self) -> asyncio.AbstractEventLoop:
        """Needs the lock."""
        if not self._loop:
            # The thread creates the loop, because gevent ties a socket to the thread that creates it.
            loops: list[asyncio.AbstractEventLoop | Exception] = []
            notify, wait = new_signal()
            start_thread(lambda: self._serve(loops, notify))
            wait()
            if isinstance(loops[0], Exception):
                raise loops[0]
            self._loop = loops[0]
        return self._loop

    def _serve(self, loops: list[asyncio.AbstractEventLoop | Exception], started: Callable[[], object]) -> None:
        try:
            loops.append(loop := new_loop())
        except Exception as error:
            loops.append(error)
            return
        finally:
            started()
        try:
            loop.run_forever()
            loop.run_until_complete(self._shut_down())
        finally:
            loop.close()
            if self._on_exit:
                self._on_exit()

    def _start_arrivals(self) -> None:
        self._is_woken = False
        while self._arrivals:
            self._arrivals.popleft()()

    def run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        tasks: list[asyncio.Task[T]] = []
        notify, wait = new_signal()
        context = contextvars.copy_context()

        def start() -> None:
            tasks.append(loop.create_task(coroutine, context=context))
            tasks[0].add_done_callback(lambda _: notify())

        with self._lock:
            if self._closed:
                coroutine.close()
                raise UnavailableError("the request was not executed: the client is closed")
            loop = self._started_loop()
            self._arrivals.append(start)
        try:
            if not self._is_woken:
                self._is_woken = True
                # If the loop has been closed meanwhile, its shutdown has run this call.
                with contextlib.suppress(RuntimeError):
                    loop.call_soon_threadsafe(self._start_arrivals)
            wait()
        except BaseException:
            # KeyboardInterrupt, or gevent's timeout, aborts the call. The loop may have been closed meanwhile.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(self._start_arrivals)
                loop.call_soon_threadsafe(lambda: tasks[0].cancel())
            raise
        return tasks[0].result()

    def close(self) -> None:
        with self._lock:
            was_closed, self._closed = self._closed, True
        if self._loop and not was_closed:
            self._on_exit, wait = new_signal()
            self._loop.call_soon_threadsafe(self._loop.stop)
            wait()

    async def _shut_down(self) -> None:
        self._start_arrivals()
        # These calls came before the close, so they begin before it.
        await asyncio.sleep(0)
        await self.client.close()
        # The remaining calls fail at their next attempt, and their threads wait for that result.
        while tasks := asyncio.all_tasks() - {asyncio.current_task()}:
            await asyncio.gather(*tasks, return_exceptions=True)
        await asyncio.get_running_loop().shutdown_asyncgens()

    def next(self, iterator: AsyncIterator[T]) -> T:
        async def step() -> T:
            return await anext(iterator)

        try:
            return self.run(step())
        except StopAsyncIteration:
            raise StopIteration from None


class ChangeFeed:
    """The changes in commit order. After an error or a `break`, iterating again continues at `position`."""

    def __init__(self, worker: _Worker, feed: AsyncChangeFeed) -> None:
        self._worker = worker
        self._feed = feed

    @property
    def position(self) -> FeedPosition:
        """The position after the last change that was returned. Store it when you have processed that change."""
        return self._feed.position

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        return self._worker.next(self._feed)


class SalesView(BaseSalesView):
    """The running and next sales of one channel. Share it among all threads.

    After a fork, the child has its parent's sales, and starts its own polls when it first uses the view.
    """

    def __init__(self, worker: Callable[[], _Worker], channel: str) -> None:
        super().__init__()
        self._worker = worker
        self._channel = channel
        self._pid = os.getpid()
        # By process id. Only the thread of that process's worker changes it.
        self._polls: dict[int, asyncio.Task[None]] = {}
        worker().run(self._start(worker().client))

    async def _start(self, client: AsyncClient) -> None:
        if os.getpid() not in self._polls:
            self._polls[os.getpid()] = client._start_polling(self, self._channel)

    async def _stop(self) -> None:
        if poll := self._polls.get(os.getpid()):
            poll.cancel()

    def _current(self) -> Snapshot:
        if self._pid != os.getpid() and not self._closed:
            with contextlib.suppress(UnavailableError):
                self._worker().run(self._start(self._worker().client))
            self._pid = os.getpid()
        return self._snapshot

    def wait_until_fresh(self, seconds: float) -> bool:
        """Returns False if the view is still stale after that time."""
        deadline = time.monotonic() + seconds
        while self.stale:
            if self._closed or time.monotonic() >= deadline:
                return False
            time.sleep(WAIT_STEP_S)
        return True

    def close(self) -> None:
        """Stops the polls. Closing the client does so too."""
        self._closed = True
        with contextlib.suppress(UnavailableError):
            self._worker().run(self._stop())


def _blocking(
    method: Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate["Client", P], T]:
    @functools.wraps(method)
    def call(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> T:
        worker = self._worker()
        return worker.run(method(worker.client, *args, **kwargs))

    return call


def _iterating(
    method: Callable[Concatenate[AsyncClient, P], AsyncIterator[T]],
) -> Callable[Concatenate["Client", P], Iterator[T]]:
    @functools.wraps(method)
    def call(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        worker = self._worker()
        return iter(functools.partial(worker.next, method(worker.client, *args, **kwargs)), object())

    return call


class Client:
    """The blocking form of `AsyncClient`, with the same arguments and methods.

    Share one client among all threads. It may be created before a fork: each process starts its own thread.
    It also works with gevent. `token` and `on_attempt` are called on the client's thread. So is `traceparent`,
    but it sees the context variables of the caller.
    """

    def __init__(
        self,
        nodes: Sequence[str],
        *,
        token: str | Callable[[], str] | None = None,
        ssl: SSLContext | None = None,
        timeout: float = 10.0,
        hedge_delay: float = 0.3,
        cancel_abandoned: bool = False,
        on_attempt: Callable[[Attempt], object] | None = None,
        traceparent: Callable[[], str | None] | None = None,
    ) -> None:
        self._new_client: Callable[[], AsyncClient] = lambda: AsyncClient(
            nodes,
            token=token,
            ssl=ssl,
            timeout=timeout,
            hedge_delay=hedge_delay,
            cancel_abandoned=cancel_abandoned,
            on_attempt=on_attempt,
            traceparent=traceparent,
        )
        self._new_client()  # Checks the arguments.
        self._created_at = time.monotonic()
        # By process id. A child keeps its parent's worker, whose finalizers would close shared connections.
        self._workers: dict[int, _Worker] = {}

    def _worker(self) -> _Worker:
        # No lock is used, because a fork could copy it while it is held.
        pid = os.getpid()
        if pid not in self._workers:
            client = self._new_client()
            client._transport.health.idle_watch.backdate(self._created_at)
            self._workers.setdefault(pid, _Worker(client))
        return self._workers[pid]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the views, and rejects new calls. Waits up to the timeout for calls on orders and for cancels."""
        self._worker().close()

    reserve = _blocking(AsyncClient.reserve)
    settle = _blocking(AsyncClient.settle)
    grab = _blocking(AsyncClient.grab)
    grab_or_wait = _blocking(AsyncClient.grab_or_wait)
    confirm = _blocking(AsyncClient.confirm)
    cancel = _blocking(AsyncClient.cancel)
    abandon = _blocking(AsyncClient.abandon)
    get_order = _blocking(AsyncClient.get_order)
    change_order = _blocking(AsyncClient.change_order)
    list_orders = _iterating(AsyncClient.list_orders)
    create_promotion = _blocking(AsyncClient.create_promotion)
    get_promotion = _blocking(AsyncClient.get_promotion)
    list_promotions = _iterating(AsyncClient.list_promotions)
    merge_promotion = _blocking(AsyncClient.merge_promotion)
    stop_promotion = _blocking(AsyncClient.stop_promotion)
    resume_promotion = _blocking(AsyncClient.resume_promotion)
    call_off_promotion = _blocking(AsyncClient.call_off_promotion)
    delete_promotion = _blocking(AsyncClient.delete_promotion)
    availability = _blocking(AsyncClient.availability)
    availability_list = _blocking(AsyncClient.availability_list)
    erase = _blocking(AsyncClient.erase)

    def sales_view(self, channel: str) -> SalesView:
        """Keeps the running and next sales of a channel in memory, and polls them every second.

        Create one view for each channel. It does not wait for the first load.
        """
        return SalesView(self._worker, channel)

    def changes(
        self,
        *,
        after: FeedPosition | None = None,
        types: Sequence[str] | None = None,
        promotion_id: str | None = None,
        order_id: str | None = None,
        follow: bool = True,
    ) -> ChangeFeed:
        """See `AsyncClient.changes`."""
        worker = self._worker()
        feed = worker.client.changes(
            after=after, types=types, promotion_id=promotion_id, order_id=order_id, follow=follow
        )
        return ChangeFeed(worker, feed)
