"""The shop's HTTP routes. The browser talks only to the shop, and never to qiang.

Invariant: an order id starts with its buyer's id, so a buyer cannot reach another buyer's order.
"""

import contextlib
import hmac
import logging
import re
import secrets
from pathlib import Path

from aiohttp import web
from aiohttp.typedefs import Handler
from qiang import AsyncSalesView, QiangError

from .address import buyer_address
from .cart import checked, has_other_price, lacks_sale, parse_cart, parse_line, sale_units
from .catalogue import CURRENCY, PRODUCTS, Product
from .checkout import CartRefusal, Checkout, notes_for
from .database import Order
from .offers import current_offer, offers_of, shown_offer
from .provider import DeclinedError
from .sentences import refund_sentence, refusal_sentence

STATIC = Path(__file__).parent.parent / "static"

# The form of a buyer id, and of the key that the page chooses for each order.
ID = "[0-9a-z]{1,32}"
# A real shop keeps this key secret, and never changes it.
PIN_KEY = b"only for this example"

log = logging.getLogger("shop")


def create_app(checkout: Checkout, view: AsyncSalesView, proxies: int) -> web.Application:
    db = checkout.db
    routes = web.RouteTableDef()
    order_path = f"/api/orders/{{key:{ID}}}"

    def ip_of(request: web.Request) -> str:
        return buyer_address(str(request.remote), ",".join(request.headers.getall("X-Forwarded-For", [])), proxies)

    def with_details(order: Order) -> dict[str, object]:
        lines = [with_title(line) for line in db.goods(order["order_id"])]
        refunds = [with_sentence(with_title(it)) for it in db.sent_refunds(order["order_id"])]
        return {**order, "lines": lines, "refunds": refunds}

    def order_response(order_id: str, refusal: str | None = None) -> web.Response:
        if refusal:
            return error_response(refusal, 409)
        if order := db.order(order_id):
            return web.json_response(with_details(order))
        return error_response("order_not_found", 404)

    @routes.get("/")
    async def index(_: web.Request) -> web.FileResponse:
        return web.FileResponse(STATIC / "index.html")

    @routes.post("/api/sign-in")
    async def sign_in(_: web.Request) -> web.Response:
        """Stands in for a new browser: the caller becomes a new guest."""
        response = web.json_response({})
        response.set_cookie("buyer", secrets.token_hex(8), httponly=True, samesite="Strict")
        response.del_cookie("account")
        return response

    @routes.post(f"/api/sign-in/{{account:{ID}}}")
    async def sign_in_to_account(request: web.Request) -> web.Response:
        """Stands in for a login as ACCOUNT@example.com. The guest keeps her cart and her orders."""
        response = web.json_response({})
        response.set_cookie("account", request.match_info["account"], httponly=True, samesite="Strict")
        return response

    @routes.get("/api/page")
    async def page(request: web.Request) -> web.Response:
        """The page polls this route."""
        buyer = buyer_of(request)
        body = {
            "buyer": buyer,
            "now": view.server_time.isoformat(),
            "currency": CURRENCY,
            "stale": view.stale,
            "products": [shown(product, view) for product in PRODUCTS.values()],
            "orders": [with_details(order) for order in db.orders_of(buyer)],
        }
        return web.json_response(body)

    @routes.put(order_path)
    async def check_out(request: web.Request) -> web.Response:
        order_id, buyer = order_id_of(request), buyer_of(request)
        try:
            submitted = parse_cart(await request.json())
        except ValueError as error:
            return error_response("invalid_cart", 400, detail=str(error))
        reserved = db.cart(order_id)
        lines = {line: checked(line, view, reserved) for line in submitted}
        cart = [line for line in lines.values() if line]
        if outdated := [line for line, offered in lines.items() if not offered or has_other_price(offered, cart)]:
            kept, repriced = sale_units(submitted + reserved), [line.sku for line in outdated]
            code = "not_on_sale" if any(map(lacks_sale, outdated)) else "price_changed"
            notes = notes_for("price_changed", repriced)
            notes |= notes_for("not_on_sale", (line.sku for line in outdated if lacks_sale(line)))
            return refusal_response(CartRefusal(code, kept, repriced, notes=notes))
        db.open_cart(order_id, pin_of(request))
        refusal = await checkout.check_out(order_id, buyer, ip_of(request), cart)
        return refusal_response(refusal) if refusal else order_response(order_id)

    @routes.post(f"{order_path}/pay")
    async def pay(request: web.Request) -> web.Response:
        """Stands in for the payment provider's page. Its notice follows at once, except with `notice=later`."""
        order_id, card = order_id_of(request), request.query.get("card") or buyer_of(request)
        try:
            refusal = await checkout.pay(order_id, ip_of(request), await total_of(request), card)
        except DeclinedError:
            return order_response(order_id, "declined")

        is_charged = db.why_final(order_id) == "order_confirmed"
        if is_charged and request.query.get("notice") != "later":
            db.record_payment(order_id)
        return refusal_response(refusal) if refusal else order_response(order_id)

    @routes.post(f"{order_path}/notice")
    async def notice(request: web.Request) -> web.Response:
        """Stands in for the provider's notice that the buyer has paid. After an error, a provider would repeat it."""
        db.record_payment(order_id_of(request))
        return web.json_response({})

    @routes.post(f"{order_path}/pay-on-delivery")
    async def pay_on_delivery(request: web.Request) -> web.Response:
        order_id = order_id_of(request)
        refusal = await checkout.pay(order_id, ip_of(request), await total_of(request), card=None)
        return refusal_response(refusal) if refusal else order_response(order_id)

    @routes.post(f"{order_path}/cancel")
    async def cancel(request: web.Request) -> web.Response:
        order_id = order_id_of(request)
        if not db.cancel(order_id, "user"):
            return order_response(order_id, "order_confirmed")
        await checkout.cancel(order_id, "user")
        return order_response(order_id)

    @routes.post(f"{order_path}/refund/{{sku}}")
    async def refund(request: web.Request) -> web.Response:
        """Stands in for the refund button of the shop's staff. It takes back one product, and does not call qiang."""
        order_id = order_id_of(request)
        if not db.is_settled(order_id):
            return order_response(order_id, "not_settled")
        db.take_back(order_id, request.match_info["sku"])
        return order_response(order_id)

    @routes.post(f"{order_path}/lines")
    async def give(request: web.Request) -> web.Response:
        """Stands in for the shop's staff, who add a line to a paid order, or exchange the SKU `instead_of` for it."""
        order_id = order_id_of(request)
        try:
            line = parse_line(await request.json())
        except ValueError as error:
            return web.json_response({"code": "invalid_line", "detail": str(error)}, status=400)
        return order_response(order_id, await checkout.give(order_id, line, request.query.get("instead_of")))

    routes.static("/static", STATIC)
    app = web.Application(middlewares=[report_outage])
    app.add_routes(routes)
    return app


def error_response(code: str, status: int, **details: object) -> web.Response:
    return web.json_response({"code": code, "sentence": refusal_sentence(code), **details}, status=status)


def refusal_response(refusal: CartRefusal) -> web.Response:
    return error_response(
        refusal.code,
        409,
        kept=sorted(refusal.kept),
        repriced=sorted(refusal.repriced),
        reduced=dict(refusal.reduced),
        remaining=refusal.remaining,
        notes=dict(refusal.notes),
    )


def with_sentence(refund: dict[str, object]) -> dict[str, object]:
    return {**refund, "sentence": refund_sentence(str(refund["reason"]))}


def with_title(goods: dict[str, object]) -> dict[str, object]:
    return {**goods, "title": PRODUCTS[str(goods["sku"])].title}


def shown(product: Product, view: AsyncSalesView) -> dict[str, object]:
    """A product with its sale, and with the price and the promotion at which it goes into the cart."""
    offer, current = shown_offer(product, view), current_offer(product, view)
    return {
        "sku": product.sku,
        "title": product.title,
        "usual_cents": product.usual_cents,
        "is_sale_only": product.is_sale_only,
        "price_cents": current.current_price_cents if current and current.price else product.usual_cents,
        "promotion_id": current and current.promotion_id,
        "buyable": current.buyable if current else not product.is_sale_only,
        "offers": [
            {"promotion_id": it.promotion_id, "reason": it.reason, "available": it.available}
            for it in offers_of(product, view)
        ],
        "sale": offer
        and {
            "reason": offer.reason,
            "sale_cents": offer.price.promotion_cents if offer.price else product.usual_cents,
            # A sold-out sale may still have units, which a strict waiting list keeps.
            "available": 0 if offer.reason == "sold_out" else offer.available,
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


async def total_of(request: web.Request) -> int:
    """The total that the buyer saw on her Pay button."""
    with contextlib.suppress(ValueError):
        match await request.json():
            case {"total_cents": int(cents)}:
                return cents
    raise web.HTTPBadRequest(text='{"code":"invalid_total"}', content_type="application/json")


def pin_of(request: web.Request) -> str:
    """Accounts and guests both get their pin from their email address, so signing out gives nobody a second limit.

    A guest's address is the parameter `email`. The page has no address form, so the shop makes one up otherwise.
    A real shop verifies the address first, because anyone who types it gets its pin.
    """
    account = request.cookies.get("account", "")
    if re.fullmatch(ID, account):
        email = f"{account}@example.com"
    else:
        email = request.query.get("email") or f"{buyer_of(request)}@example.com"
    return hmac.new(PIN_KEY, email.lower().encode(), "sha256").hexdigest()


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
