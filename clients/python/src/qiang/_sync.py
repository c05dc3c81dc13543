"""The blocking client. It runs an `AsyncClient` in a background thread, so the calls of all threads share batches."""

import asyncio
import functools
import os
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Sequence
from ssl import SSLContext
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from ._client import AsyncClient
from ._errors import UnavailableError
from ._feed import AsyncChangeFeed
from ._types import Change, FeedPosition

P = ParamSpec("P")
T = TypeVar("T")


class _Worker:
    """An event loop in a daemon thread, with its client."""

    def __init__(self, client: AsyncClient) -> None:
        self.client = client
        self.closed = False
        self._lock = threading.Lock()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="qiang-client", daemon=True)
        self._thread.start()

    def run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        with self._lock:
            if self.closed:
                coroutine.close()
                raise UnavailableError("the request was not executed: the client is closed")
            future = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        try:
            return future.result()
        except BaseException:
            # KeyboardInterrupt abandons the call.
            future.cancel()
            raise

    def close(self) -> None:
        with self._lock:
            if self.closed:
                return
            self.closed = True
        asyncio.run_coroutine_threadsafe(self._shut_down(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    async def _shut_down(self) -> None:
        await self.client.close()
        # The remaining calls fail at their next attempt, and their threads wait for that result.
        while tasks := asyncio.all_tasks() - {asyncio.current_task()}:
            await asyncio.gather(*tasks, return_exceptions=True)
        await self._loop.shutdown_asyncgens()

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
    """

    def __init__(
        self,
        nodes: Sequence[str],
        *,
        token: str | None = None,
        ssl: SSLContext | None = None,
        timeout: float = 10.0,
        hedge_delay: float = 0.3,
        cancel_abandoned: bool = True,
    ) -> None:
        self._new_client: Callable[[], AsyncClient] = lambda: AsyncClient(
            nodes, token=token, ssl=ssl, timeout=timeout, hedge_delay=hedge_delay, cancel_abandoned=cancel_abandoned
        )
        self._new_client()  # Checks the arguments.
        # By process id. A child keeps its parent's worker, whose finalizers would close shared connections.
        self._workers: dict[int, _Worker] = {}

    def _worker(self) -> _Worker:
        # No lock is used, because a fork could copy it while it is held.
        pid = os.getpid()
        if pid not in self._workers:
            worker = _Worker(self._new_client())
            if self._workers.setdefault(pid, worker) is not worker:
                worker.close()
        return self._workers[pid]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Rejects new calls, and waits up to the timeout for calls on orders and for background cancels."""
        self._worker().close()

    grab = _blocking(AsyncClient.grab)
    grab_or_wait = _blocking(AsyncClient.grab_or_wait)
    confirm = _blocking(AsyncClient.confirm)
    cancel = _blocking(AsyncClient.cancel)
    get_order = _blocking(AsyncClient.get_order)
    change_order = _blocking(AsyncClient.change_order)
    list_orders = _iterating(AsyncClient.list_orders)
    create_promotion = _blocking(AsyncClient.create_promotion)
    get_promotion = _blocking(AsyncClient.get_promotion)
    list_promotions = _iterating(AsyncClient.list_promotions)
    change_promotion = _blocking(AsyncClient.change_promotion)
    stop_promotion = _blocking(AsyncClient.stop_promotion)
    resume_promotion = _blocking(AsyncClient.resume_promotion)
    call_off_promotion = _blocking(AsyncClient.call_off_promotion)
    delete_promotion = _blocking(AsyncClient.delete_promotion)
    availability = _blocking(AsyncClient.availability)

    def changes(
        self,
        *,
        after: FeedPosition | None = None,
        types: Sequence[str] | None = None,
        promotion_id: str | None = None,
        follow: bool = True,
    ) -> ChangeFeed:
        """See `AsyncClient.changes`."""
        worker = self._worker()
        return ChangeFeed(
            worker, worker.client.changes(after=after, types=types, promotion_id=promotion_id, follow=follow)
        )
