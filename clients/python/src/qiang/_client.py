"""The client for asyncio."""

import asyncio
import contextlib
import contextvars
import logging
import re
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Mapping, Sequence
from datetime import datetime
from ssl import SSLContext
from typing import Any, Self, TypeVar, Unpack

from ._base import Json, Model
from ._batcher import Batcher
from ._checkout import Lines, grab_items, next_revision, settlement_of, summed, to_lines, to_paid_lines
from ._encoding import encode, encode_items, query, segment, without_none
from ._errors import ApiError, OutcomeUnknownError, QiangError, UnavailableError
from ._feed import AsyncChangeFeed
from ._http import Http
from ._nodes import Nodes
from ._order_queues import OrderQueues
from ._reads import LEADER_READS_MAX, PAGE_READS_MAX, Reads
from ._reply import Call, Reply, Trace
from ._results import Attempt, FeedPosition, Granted, Line, OrderUpdated, Refusal, Settlement, Waiting
from ._retry import Effect, Retrier
from ._sales_pages import SalesPages
from ._sales_view import AsyncSalesView, BaseSalesView
from ._transport import Request, Transport
from ._types import Availability, AvailabilityList, Order, Problem, Promotion, PromotionTerms

# How long the cancel of an abandoned grab is retried in the background.
CANCEL_TIMEOUT_S = 60.0
# The pause before a feed tries again after all nodes have failed.
FEED_PAUSE_S = 1.0
MERGE_PATCH = "application/merge-patch+json"
# Any other value is not sent, so that a faulty tracer cannot fail a call.
TRACEPARENT = re.compile("[0-9a-f-]{55,}")

T = TypeVar("T")
M = TypeVar("M", bound=Model)

_log = logging.getLogger("qiang")


class AsyncClient:
    """A client for one cluster. Share it: only the calls of one client are batched together.

    It belongs to the event loop of its first call. A call from another loop raises `RuntimeError` and sends nothing.

    Args:
        nodes: The URL of each node, such as `http://10.0.0.1:7400`.
        token: The bearer token, or a function that returns the current one for each request. It must not block.
        ssl: The TLS settings, for example to trust a private CA.
        timeout: The deadline of each call in seconds, including all retries. Each method can override it.
        hedge_delay: How many seconds a node may be silent before a health check, and how long that check may take.
        cancel_abandoned: Whether to cancel a grab that may still be granted after its call has ended. This is safe
            only if you never repeat a grab, because an aborted repeat would cancel the first grant.
        on_attempt: Receives each attempt, for your metrics or traces. It must not block.
        traceparent: Returns the W3C trace context of the current call, or None. It must not block.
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
        self._timeout = _positive("timeout", timeout)
        self._transport = Transport(Nodes(nodes), Http(token, ssl), _positive("hedge_delay", hedge_delay))
        self._batcher = Batcher(self._transport)
        # Without a leader, its reads wait, and must not hold up product pages.
        self._leader_reads = Reads(self._transport, LEADER_READS_MAX)
        self._page_reads = Reads(self._transport, PAGE_READS_MAX)
        self._retrier = Retrier(self._transport, on_attempt)
        self._orders = OrderQueues()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._cancel_abandoned = cancel_abandoned
        self._traceparent = traceparent
        self._cancels: set[asyncio.Task[None]] = set()
        self._polls: dict[asyncio.Task[None], BaseSalesView] = {}
        self._closing = False

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the views, and rejects new calls. Waits up to the timeout for calls on orders and for cancels."""
        if self._loop and not self._loop.is_closed():
            self._bind(asyncio.get_running_loop())
        self._closing = True
        for poll, view in self._polls.items():
            view._closed = True
            poll.cancel()
        try:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._orders.drained(), self._timeout)
        finally:
            await self._transport.close()
        # The remaining cancels fail at their next attempt, and log their orders.
        await asyncio.gather(*self._cancels)
        await asyncio.gather(*self._polls, return_exceptions=True)

    async def reserve(
        self,
        *,
        order_id: str,
        pin: str,
        ip: str,
        channel: str,
        items: Lines,
        keys: Mapping[str, str] | None = None,
        revision: int | None = None,
        timeout: float | None = None,
    ) -> Granted | Refusal:
        """Makes the order hold exactly these items, whatever it held before. Call it at each checkout.

        `items` has `Line`s, or maps promotion ids to quantities. No items release everything. A refusal changes
        nothing. The default `revision` is the time of the call.
        """
        grab: Json = {"order_id": order_id, "pin": pin, "ip": ip, "channel": channel, "items": to_lines(items)}
        grab |= {"replace": True, "revision": next_revision() if revision is None else revision}
        return _decided(await self._grab(grab, keys, timeout))

    async def settle(
        self, order_id: str, items: Lines, *, keys: Mapping[str, str] | None = None, timeout: float | None = None
    ) -> Settlement:
        """Reports a payment, and makes the order final. Repeating it is safe.

        It confirms as much of the paid lines as possible, and cancels the order if that is nothing. It never cancels
        a confirmed order. An error, also `order_not_found`, is no reason for a refund.

        `keys` are those that paid, such as `{"card": fingerprint}`.
        """
        paid = summed(to_paid_lines(items))
        json = encode({"settle": without_none(order_id=order_id, items=list(paid.values()), keys=keys or None)})

        async def send(call: Call) -> Settlement:
            reply = await self._batched("settle", json, call)
            return settlement_of(_body(reply), call.request_id)

        return await self._on_order(order_id, timeout, send)

    async def grab(
        self,
        *,
        order_id: str,
        pin: str,
        ip: str,
        channel: str,
        items: Lines,
        keys: Mapping[str, str] | None = None,
        timeout: float | None = None,
    ) -> Granted | Refusal:
        """Reserves stock. A refusal such as `sold_out` is a result.

        `items` has `Line`s without totals, or maps promotion ids to quantities.
        `keys` identifies the buyer for limits per key, such as `{"card": fingerprint}`.
        """
        grab = {"order_id": order_id, "pin": pin, "ip": ip, "channel": channel, "items": grab_items(items)}
        return _decided(await self._grab(grab, keys, timeout))

    async def grab_or_wait(
        self,
        *,
        order_id: str,
        pin: str,
        ip: str,
        channel: str,
        items: Lines,
        keys: Mapping[str, str] | None = None,
        timeout: float | None = None,
    ) -> Granted | Waiting | Refusal:
        """Like `grab` for one promotion, but joins its waiting list if too few units are free, or enters its draw."""
        grab = {"order_id": order_id, "pin": pin, "ip": ip, "channel": channel, "items": grab_items(items)}
        return await self._grab(grab | {"wait": True}, keys, timeout)

    async def _grab(
        self, grab: Json, keys: Mapping[str, str] | None, timeout: float | None
    ) -> Granted | Waiting | Refusal:
        order_id, lines = grab["order_id"], grab["items"]
        json = encode({"grab": grab | {"keys": keys} if keys else grab})
        call = self._new_call(timeout)
        self._transport.health.begin_grab(call, timeout or self._timeout)
        if self._transport.health.refuses(call):
            # This raises at once, and reports the attempt.
            await self._batched("grab", json, call)
        if not self._orders.try_enter(order_id):
            await self._enter(order_id, call)
        abandoned = False
        try:
            reply = await self._batched("grab", json, call)
            if reply.is_refusal:
                refusal = Refusal.from_json(reply.status, reply.body)
                # A promotion refused this copy, but it could still grant a copy that is stuck in another node.
                abandoned = call.uncertain and refusal.promotion_id is not None and refusal.order is None
                return refusal
            if (outcome := _body(reply).get("outcome")) == "waiting":
                return Waiting.from_json(reply.body)
            if outcome != "granted":
                raise OutcomeUnknownError(f'the outcome "{outcome}" is not known', request_id=call.request_id)
            return Granted.from_json(reply.body)
        except OutcomeUnknownError:
            abandoned = True
            raise
        except asyncio.CancelledError:
            abandoned = call.uncertain or call.in_flight
            raise
        finally:
            if abandoned and self._cancel_abandoned and "replace" not in grab:
                promotion_ids = [one.promotion_id if isinstance(one, Line) else one["promotion_id"] for one in lines]
                task = asyncio.create_task(self._cancel_grab(order_id, promotion_ids))
                self._cancels.add(task)
                task.add_done_callback(self._cancels.discard)
            else:
                self._orders.leave(order_id)

    async def confirm(
        self, order_id: str, *, items: Lines | None = None, timeout: float | None = None
    ) -> OrderUpdated | Refusal:
        """Marks an order, or only these items, as paid. Unlike `settle`, it leaves a refused order as it is."""
        paid = None if items is None else to_paid_lines(items)
        json = encode({"confirm": without_none(order_id=order_id, items=paid)})
        return _result(await self._on_order(order_id, timeout, lambda call: self._batched("confirm", json, call)))

    async def cancel(
        self,
        order_id: str,
        *,
        reason: str,
        refund: bool = False,
        promotion_ids: Sequence[str] | None = None,
        restock: bool | None = None,
        missing: Sequence[str] | None = None,
        timeout: float | None = None,
    ) -> OrderUpdated | Refusal:
        """Releases all units of an order. `reason` is "user", "stock" or "downstream".

        A confirmed order needs `refund`. With `promotion_ids`, the cancel takes effect even before the grab arrives.
        With `restock=False`, the units are taken off sale. For a cart, `missing` limits that to these promotions.
        """
        cancel = without_none(
            order_id=order_id,
            reason=reason,
            refund=refund,
            promotion_ids=promotion_ids,
            restock=restock,
            missing=missing,
        )
        json = encode({"cancel": cancel})
        return _result(await self._on_order(order_id, timeout, lambda call: self._batched("cancel", json, call)))

    async def abandon(
        self, order_id: str, promotion_ids: Iterable[str], *, timeout: float | None = None
    ) -> OrderUpdated | Refusal:
        """Gives up an order id for good: releases its units, or blocks a grab that has not arrived yet.

        `promotion_ids` are those of the grab. A confirmed order stays, and the result is `order_confirmed`.
        """
        promotion_ids = [promotion_ids] if isinstance(promotion_ids, str) else list(dict.fromkeys(promotion_ids))
        return await self.cancel(order_id, reason="downstream", promotion_ids=promotion_ids, timeout=timeout)

    async def get_order(self, order_id: str, *, timeout: float | None = None) -> Order:
        request = Request("GET", f"/v1/orders/{segment(order_id)}")
        reply = await self._on_order(order_id, timeout, lambda call: self._execute(request, call))
        return Order.from_json(_body(reply))

    async def change_order(
        self,
        order_id: str,
        *,
        items: Mapping[str, int] | None = None,
        take: Mapping[str, int] | None = None,
        keys: Mapping[str, str] | None = None,
        refund: bool | None = None,
        restock: bool | None = None,
        pay_by: datetime | None = None,
        pin: str | None = None,
        keep_price: bool | None = None,
        position: int | None = None,
        timeout: float | None = None,
    ) -> OrderUpdated | Refusal:
        """Changes an order. Not retried after an unknown outcome.

        `items` has the units to keep. `take` has target quantities that may be larger or new, and `keys` their keys.
        `keep_price` swaps paid units at the price paid. `position=1` moves a waiting order to the front of its list.
        """
        units = {name: encode_items(value) for name, value in (("items", items), ("take", take)) if value is not None}
        exchange = without_none(**units, keys=keys, refund=refund, restock=restock, keep_price=keep_price)
        body = encode(exchange | without_none(pay_by=pay_by, pin=pin, position=position))
        request = Request("PATCH", f"/v1/orders/{segment(order_id)}", body, once=True)
        return _result(await self._on_order(order_id, timeout, lambda call: self._execute(request, call)))

    async def list_orders(
        self,
        *,
        promotion_id: str | None = None,
        pin: str | None = None,
        state: str | None = None,
        pay_before: datetime | None = None,
        timeout: float | None = None,
    ) -> AsyncIterator[Order]:
        """Reads the matching orders page by page, also across a failover. The timeout applies to each page."""
        pages = self._pages("orders", timeout, promotion_id=promotion_id, pin=pin, state=state, pay_before=pay_before)
        seen: set[str] = set()
        async for page in pages:
            for json in page["orders"]:
                if not (page["may_repeat"] and json["order_id"] in seen):
                    seen.add(json["order_id"])
                    yield Order.from_json(json)

    async def create_promotion(
        self,
        promotion_id: str,
        *,
        quantity: int,
        kind: int | None = None,
        sku_ids: Sequence[str] | None = None,
        timeout: float | None = None,
        **terms: Unpack[PromotionTerms],
    ) -> Promotion:
        body = encode(without_none(promotion_id=promotion_id, quantity=quantity, kind=kind, sku_ids=sku_ids, **terms))
        return await self._promotion(Request("POST", "/v1/promotions", body), timeout)

    async def get_promotion(self, promotion_id: str, *, timeout: float | None = None) -> Promotion:
        return await self._promotion(Request("GET", _path(promotion_id)), timeout)

    async def list_promotions(
        self,
        *,
        promotion_ids: Sequence[str] | None = None,
        sku_id: str | None = None,
        state: str | None = None,
        timeout: float | None = None,
    ) -> AsyncIterator[Promotion]:
        """Reads the matching promotions page by page. The timeout applies to each page."""
        if promotion_ids is None or promotion_ids:
            pages = self._pages("promotions", timeout, promotion_id=promotion_ids, sku_id=sku_id, state=state)
            async for page in pages:
                for json in page["promotions"]:
                    yield Promotion.from_json(json)

    async def merge_promotion(self, /, promotion_id: str, *, timeout: float | None = None, **patch: Any) -> Promotion:
        """Changes single fields: `limits={"per_ip": 500}` keeps the other limits. `None` removes a value.

        The names are those of the HTTP API, such as `add_quantity`. Not retried after an unknown outcome.
        """
        request = Request("PATCH", _path(promotion_id), encode(patch), once=True, content_type=MERGE_PATCH)
        return await self._promotion(request, timeout)

    async def stop_promotion(self, promotion_id: str, *, timeout: float | None = None) -> Promotion:
        """Pauses a sale. Not retried after an unknown outcome."""
        return await self._promotion(Request("POST", _path(promotion_id) + "/stop", once=True), timeout)

    async def resume_promotion(self, promotion_id: str, *, timeout: float | None = None) -> Promotion:
        """Not retried after an unknown outcome."""
        return await self._promotion(Request("POST", _path(promotion_id) + "/resume", once=True), timeout)

    async def call_off_promotion(
        self, promotion_id: str, *, refund: bool = False, timeout: float | None = None
    ) -> Promotion:
        """Ends a sale and releases its held orders, and with `refund` its paid orders."""
        request = Request("POST", _path(promotion_id) + "/call-off", encode({"refund": refund}))
        return Promotion.from_json((await self._until_done("call-off", request, timeout))[-1])

    async def delete_promotion(self, promotion_id: str, *, timeout: float | None = None) -> Promotion:
        return await self._promotion(Request("DELETE", _path(promotion_id)), timeout)

    async def availability(
        self, promotion_id: str, *, channel: str | None = None, timeout: float | None = None
    ) -> Availability:
        """The state, stock and price for a product page on `channel`. The data can be up to 2 s old."""
        request = Request("GET", "/v1/availability?" + query(promotion_id=promotion_id, channel=channel), any_node=True)
        return _shared(Availability, await self._request(request, timeout))

    async def availability_list(
        self,
        *,
        sku_ids: Sequence[str] = (),
        promotion_ids: Sequence[str] = (),
        channel: str | None = None,
        current: bool = False,
        timeout: float | None = None,
    ) -> AvailabilityList:
        """The running and coming promotions of these SKUs, and these promotions: up to 100 ids together.

        `channel` shows what a buyer on that channel gets. `current` lists only each SKU's running and next sale.
        The data can be up to 2 s old. It is older, and `stale`, only if no node has a leader.
        """
        options = {"channel": channel, "current": "true" if current else None}
        path = "/v1/availability/list?" + query(sku_id=sku_ids, promotion_id=promotion_ids, **options)
        call, nodes = self._new_call(timeout), self._transport.nodes
        request = Request("GET", path, any_node=True)
        result = _shared(AvailabilityList, await self._execute(request, call))
        with contextlib.suppress(UnavailableError):
            for _ in nodes.all[1:]:
                if result.stale and call.trace and call.trace.node:
                    # The node may be cut off from a cluster that still sells.
                    self._transport.health.failed(call.trace.node)
                if not (result.stale and nodes.healthy()):
                    break
                result = _shared(AvailabilityList, await self._execute(request, call))
        return result

    def sales_view(self, channel: str) -> AsyncSalesView:
        """Keeps the running and next sales of a channel in memory, and polls them every second.

        Create one view for each channel, inside the client's event loop. It does not wait for the first load.
        """
        return AsyncSalesView(lambda view: self._start_polling(view, channel))

    def _start_polling(self, view: BaseSalesView, channel: str) -> asyncio.Task[None]:
        if self._closing:
            raise UnavailableError("the request was not executed: the client is closed")
        self._bind(asyncio.get_running_loop())
        pages = SalesPages(self._transport, self._retrier, self._timeout, channel)
        # The polls outlive the caller's request, so they do not inherit its context.
        poll = asyncio.create_task(view._poll(pages), context=contextvars.Context())
        self._polls[poll] = view
        poll.add_done_callback(self._polls.pop)
        return poll

    async def erase(self, pin: str, *, timeout: float | None = None) -> int:
        """Removes a buyer's account from its orders, and returns their number. It cannot be undone.

        While the account has held or waiting orders, it raises an `ApiError` with the code `open_orders`.
        """
        steps = await self._until_done("erasure", Request("POST", f"/v1/pins/{segment(pin)}/erase"), timeout)
        return sum(step["erased_orders"] for step in steps)

    def changes(
        self,
        *,
        after: FeedPosition | None = None,
        types: Sequence[str] | None = None,
        promotion_id: str | None = None,
        order_id: str | None = None,
        follow: bool = True,
    ) -> AsyncChangeFeed:
        """The change feed, by default from the oldest available change. `types` may have "order.*" and "promotion.*".

        With `follow`, the iterator waits for new changes and outlasts any outage. Otherwise it stops at the end.
        """

        async def read_page(position: FeedPosition, wait_s: float) -> Json:
            filters = {"type": types, "promotion_id": promotion_id, "order_id": order_id}
            place = query(after=position.cursor, history=position.history, **filters)
            request = Request("GET", f"/v1/changes?{place}&wait_ms={round(wait_s * 1000)}", wait_s=wait_s)
            while True:
                try:
                    page = _body(await self._request(request, self._timeout + wait_s))
                    if not all(page.get(name) for name in ("next", "end", "history")):
                        raise UnavailableError("the response is not a page of the change feed")
                    return page
                except UnavailableError as error:
                    if not follow or self._closing:
                        raise
                    _log.warning("cannot read the change feed, and will try again: %s", error)
                await asyncio.sleep(FEED_PAUSE_S)

        return AsyncChangeFeed(after or FeedPosition(), follow, read_page)

    def _new_call(self, timeout: float | None) -> Call:
        if self._closing:
            raise UnavailableError("the request was not executed: the client is closed")
        timeout = self._timeout if timeout is None else _positive("timeout", timeout)
        loop = asyncio.get_running_loop()
        if loop is not self._loop:
            self._bind(loop)
        context = self._traceparent() if self._traceparent else None
        return Call(loop.time() + timeout, context if context and TRACEPARENT.fullmatch(context) else None)

    def _bind(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = self._loop or loop
        if self._loop is not loop:
            raise RuntimeError(
                "this AsyncClient belongs to another event loop: create one for each loop, or use qiang.Client"
            )

    async def _enter(self, order_id: str, call: Call) -> None:
        try:
            await self._orders.enter(order_id, call.deadline)
        except TimeoutError:
            raise UnavailableError("the request was not executed: an earlier call on the order still runs") from None

    async def _on_order(self, order_id: str, timeout: float | None, run: Callable[[Call], Coroutine[Any, Any, T]]) -> T:
        call = self._new_call(timeout)
        await self._enter(order_id, call)
        try:
            return await run(call)
        finally:
            self._orders.leave(order_id)

    def _batched(self, operation: str, json: str, call: Call) -> Coroutine[Any, Any, Reply]:
        return self._retrier.run(operation, call, "idempotent", lambda: self._batcher.send(json, call))

    def _request(self, request: Request, timeout: float | None) -> Coroutine[Any, Any, Reply]:
        return self._execute(request, self._new_call(timeout))

    def _execute(self, request: Request, call: Call) -> Coroutine[Any, Any, Reply]:
        effect: Effect = "read" if request.method == "GET" else "once" if request.once else "idempotent"
        if effect == "read" and not request.wait_s:
            reads = self._page_reads if request.any_node else self._leader_reads
            return self._retrier.run(request, call, effect, lambda: reads.send(request, call))
        return self._retrier.run(request, call, effect, lambda: self._transport.exchange(request, call, Trace()))

    async def _until_done(self, name: str, request: Request, timeout: float | None) -> list[Json]:
        """Repeats a request that works in steps, and returns the response to each step."""
        call = self._new_call(timeout)
        steps = [_body(await self._execute(request, call))]
        try:
            while steps[-1].get("done") is False:
                steps.append(_body(await self._execute(request, call)))
        except QiangError as error:
            raise OutcomeUnknownError(f"the {name} may be incomplete", request_id=error.request_id) from error
        return steps

    async def _promotion(self, request: Request, timeout: float | None) -> Promotion:
        return Promotion.from_json(_body(await self._request(request, timeout)))

    async def _pages(self, name: str, timeout: float | None, **filters: object) -> AsyncIterator[Json]:
        after = node = None
        may_repeat = False
        while True:
            # A node remembers the lists that it serves, so all pages come from the same node.
            call = self._new_call(timeout)
            reply = await self._execute(Request("GET", f"/v1/{name}?{query(**filters, after=after)}", node=node), call)
            node = call.trace.node if call.trace else None
            if after and reply.body.get("code") == "orders_moved":
                # The new leader stores the orders in another sequence, so the list starts again.
                after, may_repeat = None, True
                continue
            may_repeat |= _body(reply).get("may_repeat") is True
            yield reply.body | {"may_repeat": may_repeat}
            if (after := reply.body["next"]) is None:
                return

    async def _cancel_grab(self, order_id: str, promotion_ids: list[str]) -> None:
        """Takes over the grab's place in the queue of its order."""
        try:
            json = encode({"cancel": {"order_id": order_id, "reason": "downstream", "promotion_ids": promotion_ids}})
            call = Call(asyncio.get_running_loop().time() + CANCEL_TIMEOUT_S)
            _result(await self._batched("cancel", json, call))
        except QiangError as error:
            _log.warning(
                "cannot cancel the abandoned order %s; it may hold stock until it expires: %s", order_id, error
            )
        finally:
            self._orders.leave(order_id)


def _positive(name: str, seconds: float) -> float:
    if not 0 < seconds < float("inf"):
        raise ValueError(f"{name} must be a positive number of seconds, not {seconds}")
    return seconds


def _path(promotion_id: str) -> str:
    return f"/v1/promotions/{segment(promotion_id)}"


def _body(reply: Reply) -> Json:
    if not reply.is_success:
        raise ApiError(Problem.from_json(reply.status, reply.body))
    return reply.body


def _shared(model: type[M], reply: Reply) -> M:
    """The model must be immutable at every level."""
    if not isinstance(reply.decoded, model):
        reply.decoded = model.from_json(_body(reply))
    return reply.decoded


def _decided(result: Granted | Waiting | Refusal) -> Granted | Refusal:
    return Refusal(409, result.code, "the order is on a waiting list") if isinstance(result, Waiting) else result


def _result(reply: Reply) -> OrderUpdated | Refusal:
    if reply.is_refusal:
        return Refusal.from_json(reply.status, reply.body)
    return OrderUpdated(Order.from_json(_body(reply)))
