"""The shop's HTTP routes. The browser talks only to the shop, and never to qiang.

Invariant: an order id starts with its buyer's id, so a buyer cannot reach another buyer's order.
"""

import dataclasses
import logging
import re
import secrets
from pathlib import Path

from aiohttp import web
from aiohttp.typedefs import Handler
from qiang import Availability, QiangError

from .cart import is_offered, parse_cart
from .catalogue import CURRENCY, PRODUCTS, Product
from .checkout import Checkout
from .database import Order
from .offers import Offers, best_offer

STATIC = Path(__file__).parent.parent / "static"

# The form of a buyer id, and of the key that the page chooses for each order.
ID = "[0-9a-z]{1,32}"

log = logging.getLogger("shop")


def create_app(checkout: Checkout, offers: Offers) -> web.Application:
    db = checkout.db
    routes = web.RouteTableDef()
    order_path = f"/api/orders/{{key:{ID}}}"

    def with_lines(order: Order | None) -> dict[str, object] | None:
        return {**order, "lines": [dataclasses.asdict(line) for line in db.cart(order["order_id"])]} if order else None

    def order_response(order_id: str, refusal: str | None = None) -> web.Response:
        if refusal:
            return web.json_response({"code": refusal}, status=409)
        order = with_lines(db.order(order_id))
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
        """The page polls this route."""
        buyer = buyer_of(request)
        current = offers.current()
        body = {
            "buyer": buyer,
            "now": current.server_time.isoformat(),
            "currency": CURRENCY,
            "stale": current.stale,
            "products": [shown(product, best_offer(sku, current)) for sku, product in PRODUCTS.items()],
            "order": with_lines(db.latest_order(buyer)),
        }
        return web.json_response(body)

    @routes.put(order_path)
    async def check_out(request: web.Request) -> web.Response:
        order_id, buyer = order_id_of(request), buyer_of(request)
        try:
            cart = parse_cart(await request.json())
        except ValueError as error:
            return web.json_response({"code": "invalid_cart", "detail": str(error)}, status=400)
        current = offers.current()
        if not all(is_offered(line, current, db.cart(order_id)) for line in cart):
            return order_response(order_id, "unavailable" if current.stale else "price_changed")
        # Behind a proxy, take the address from the header that your proxy sets.
        return order_response(order_id, await checkout.check_out(order_id, buyer, str(request.remote), cart))

    @routes.post(f"{order_path}/pay")
    async def pay(request: web.Request) -> web.Response:
        """Stands in for the payment provider's page, and for its notification that the buyer has paid."""
        order_id = order_id_of(request)
        if request.query.get("card") == "declined":
            return order_response(order_id, "declined")
        if order := db.order(order_id):
            checkout.provider.charge(order_id, order["total_cents"])
            db.record_payment(order_id)
        return order_response(order_id)

    @routes.post(f"{order_path}/cancel")
    async def cancel(request: web.Request) -> web.Response:
        order_id = order_id_of(request)
        return order_response(order_id, None if db.cancel(order_id) else "order_confirmed")

    @routes.post(f"{order_path}/refund/{{sku}}")
    async def refund(request: web.Request) -> web.Response:
        """Stands in for the shop's customer service, which takes back one line of a paid order."""
        order_id = order_id_of(request)
        db.take_back(order_id, request.match_info["sku"])
        return order_response(order_id)

    routes.static("/static", STATIC)
    app = web.Application(middlewares=[report_outage])
    app.add_routes(routes)
    return app


def shown(product: Product, offer: Availability | None) -> dict[str, object]:
    """A product with its sale, and with the price and the promotion at which it goes into the cart."""
    sale_offer = offer if offer and offer.price_state == "promotion" else None
    return {
        "sku": product.sku,
        "title": product.title,
        "usual_cents": product.usual_cents,
        "price_cents": sale_offer.current_price_cents if sale_offer else product.usual_cents,
        "promotion_id": sale_offer and sale_offer.promotion_id,
        "buyable": sale_offer.buyable if sale_offer else True,
        "sale": offer
        and {
            "reason": offer.reason,
            "sale_cents": offer.price and offer.price.promotion_cents,
            "available": offer.available,
            "total": offer.total_quantity,
            "limit": offer.limit_per_pin,
            "starts_at": offer.starts_at and offer.starts_at.isoformat(),
            "ends_at": offer.ends_at and offer.ends_at.isoformat(),
        },
    }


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
