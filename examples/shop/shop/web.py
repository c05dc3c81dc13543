"""The shop's HTTP routes. The browser talks only to the shop, and never to qiang.

Invariant: an order id starts with its buyer's id, so a buyer cannot reach another buyer's order.
"""

import logging
import re
import secrets
from pathlib import Path

from aiohttp import web
from aiohttp.typedefs import Handler
from qiang import AsyncClient, Promotion, QiangError

from . import checkout
from .database import Database

STATIC = Path(__file__).parent.parent / "static"

# The form of a buyer id, and of the key that the page chooses for each order.
ID = "[0-9a-z]{1,32}"

log = logging.getLogger("shop")


def create_app(qiang: AsyncClient, db: Database, promotion: Promotion) -> web.Application:
    routes = web.RouteTableDef()
    order_path = f"/api/orders/{{key:{ID}}}"

    def order_response(order_id: str, refusal: str | None = None) -> web.Response:
        if refusal:
            return web.json_response({"code": refusal}, status=409)
        order = db.order(order_id)
        return web.json_response(order) if order else web.json_response({"code": "order_not_found"}, status=404)

    @routes.get("/")
    async def index(_: web.Request) -> web.FileResponse:
        return web.FileResponse(STATIC / "index.html")

    @routes.post("/api/sign-in")
    async def sign_in(_: web.Request) -> web.Response:
        """Stands in for a login: the caller becomes a new buyer."""
        response = web.json_response({})
        response.set_cookie("buyer", secrets.token_hex(8), httponly=True, samesite="Strict")
        return response

    @routes.get("/api/page")
    async def page(request: web.Request) -> web.Response:
        """The page polls this route. Any node serves availability from its own memory."""
        buyer = buyer_of(request)
        now = await qiang.availability(promotion.promotion_id)
        price = promotion.price
        product = {
            "title": promotion.title or promotion.promotion_id,
            "state": now.state,
            "remaining": now.remaining,
            "units": max(promotion.quantity + promotion.added, now.remaining),
            "sale_cents": price and price.promotion_cents,
            "usual_cents": price.original_cents if price and price.original_cents > price.promotion_cents else None,
            "currency": now.currency,
            "starts_at": now.starts_at and now.starts_at.isoformat(),
            "ends_at": now.ends_at and now.ends_at.isoformat(),
        }
        body = {"buyer": buyer, "now": now.server_time.isoformat(), "product": product, "order": db.latest_order(buyer)}
        return web.json_response(body)

    @routes.put(order_path)
    async def buy(request: web.Request) -> web.Response:
        order_id, buyer = order_id_of(request), buyer_of(request)
        # Behind a proxy, take the address from the header that your proxy sets.
        refusal = await checkout.buy(qiang, db, promotion.promotion_id, order_id, buyer, str(request.remote))
        return order_response(order_id, refusal)

    @routes.post(f"{order_path}/pay")
    async def pay(request: web.Request) -> web.Response:
        """Stands in for the payment provider's notification that the buyer has paid."""
        order_id = order_id_of(request)
        db.record_payment(order_id)
        return order_response(order_id)

    @routes.post(f"{order_path}/cancel")
    async def cancel(request: web.Request) -> web.Response:
        order_id = order_id_of(request)
        return order_response(order_id, await checkout.cancel(qiang, order_id))

    routes.static("/static", STATIC)
    app = web.Application(middlewares=[report_outage])
    app.add_routes(routes)
    return app


def buyer_of(request: web.Request) -> str:
    buyer = request.cookies.get("buyer", "")
    if not re.fullmatch(ID, buyer):
        raise web.HTTPUnauthorized(text='{"code":"signed_out"}', content_type="application/json")
    return buyer


def order_id_of(request: web.Request) -> str:
    return f"{buyer_of(request)}-{request.match_info['key']}"


@web.middleware
async def report_outage(request: web.Request, handler: Handler) -> web.StreamResponse:
    """The client has already retried on all nodes. The page repeats its request with the same order id."""
    try:
        return await handler(request)
    except QiangError as error:
        log.warning("%s %s failed: %s", request.method, request.path, error)
        return web.json_response({"code": "unavailable"}, status=503)
