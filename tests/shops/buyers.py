"""What a buyer and the staff do in each example shop, through its web pages, and where each shop keeps its books."""

import contextlib
import functools
import html
import re
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable
from datetime import datetime
from decimal import Decimal
from typing import Any, ClassVar

import aiohttp

from shop.catalogue import PRODUCTS

Button = Callable[[], Awaitable[object]]
# The text of one of Oscar's messages about a refusal.
REFUSAL_TEXT = r"alert-refusal-.*?</i>(.*?)<"


class Buyer(ABC):
    """A buyer with one cart. A method that returns a string returns the reason for a refusal."""

    # The stored position in the change feed. Empty if the shop does not read it.
    FEED: ClassVar[str]
    # Whether the shop learns of a payment by a notice, which can be late.
    GETS_NOTICES: ClassVar[bool]
    # Whether the browser names each line's sale, so that a buyer can name another one.
    NAMES_SALES: ClassVar[bool] = False
    # The statements that create the coupon QUARTER, which takes 25 % off. Empty if the shop has no coupons.
    CREATE_COUPON: ClassVar[tuple[str, ...]] = ()
    # The statements that let only one more order use that coupon.
    LIMIT_COUPON: ClassVar[tuple[str, ...]] = ()
    # The paid orders that would accept another checkout.
    REOPENED: ClassVar[str]
    # Each paid order's buyer, id, money after refunds, and whether that is paid on delivery.
    ORDERS: ClassVar[str]
    # Each settled line's buyer, SKU, promotion, units to ship and unit price.
    LINES: ClassVar[str]
    # Each SKU's unsold stock.
    STOCK: ClassVar[str]
    # The units of the SKU `?` that no order has deducted, and the statement that adds `?` units to the SKU `?`.
    FREE_STOCK: ClassVar[str]
    ADD_STOCK: ClassVar[str]
    # Each message for a person, with its order's id.
    ALERTS: ClassVar[str]
    # The jobs that are not done.
    JOBS: ClassVar[str]
    # The write with which the shop records that the provider has refunded.
    REFUND_COMMIT: ClassVar[str]

    def __init__(self, name: str, url: str) -> None:
        self.name, self.url = name, url
        # The time by which her last checkout has asked her to pay for sale goods.
        self.deadline: datetime | None = None
        # What her last checkout has told her about the refused products.
        self.messages: list[str] = []
        # The total on her last payment page, as the shop's form has it. Pay sends it.
        self.shown_total: object = 0
        jar, connector = aiohttp.CookieJar(unsafe=True), aiohttp.TCPConnector(force_close=True)
        self.http = aiohttp.ClientSession(url, cookie_jar=jar, cookies={"buyer": name}, connector=connector)

    def comes_from(self, forwarded_for: str) -> None:
        """Her requests pass the shop's proxy, which hands on this header."""
        self.http.headers["X-Forwarded-For"] = forwarded_for

    @abstractmethod
    async def catalogue(self) -> str: ...

    @abstractmethod
    async def price(self, sku: str) -> int: ...

    @abstractmethod
    async def has_buy_button(self, sku: str) -> bool: ...

    @abstractmethod
    def take_new_cart(self) -> None:
        """She has paid, and shops again with the same account."""

    @abstractmethod
    async def choose(self, **units: int) -> None:
        """Sets these quantities in the cart."""

    @abstractmethod
    async def see_new_prices(self) -> None:
        """Her cart has a new order number, so its lines follow today's prices."""

    @abstractmethod
    async def check_out(self) -> str | None: ...

    @abstractmethod
    async def pay(self, card: str = "") -> str | None: ...

    @abstractmethod
    async def press_pay(self) -> None:
        """She does not read the response."""

    @abstractmethod
    async def pay_on_delivery(self) -> str | None: ...

    @abstractmethod
    async def cancel(self) -> None:
        """Cancels the order after its checkout."""

    @abstractmethod
    def refund_button(self, sku: str) -> contextlib.AbstractAsyncContextManager[Button]:
        """One of the shop's staff opens the page that has the refund button for this product."""

    async def get_refund(self, sku: str) -> None:
        async with self.refund_button(sku) as press:
            await press()

    @abstractmethod
    async def get_more(self, sku: str, sale: str, instead_of: str | None = None) -> None:
        """The shop's staff add or exchange one unit: from this sale if qiang agrees, and else from ordinary stock."""

    @abstractmethod
    async def sign_in(self) -> None:
        """The guest signs in to an account with another name."""

    async def sign_out(self) -> None:
        """She shops on as a guest, with the email address of her account."""
        raise NotImplementedError

    async def name_sale(self, sku: str, sale: str, cents: int) -> None:
        """She edits what her browser submits for this line. Only a shop with `NAMES_SALES` has this."""
        raise NotImplementedError

    async def use_coupon(self) -> None:
        """Only a shop with `CREATE_COUPON` has this."""
        raise NotImplementedError


class ShopBuyer(Buyer):
    """Keeps the cart as static/cart.js does."""

    FEED = "SELECT cursor FROM feed"
    GETS_NOTICES = True
    NAMES_SALES = True
    REOPENED = "SELECT order_id FROM orders WHERE payment != 'none' AND card IS NULL"
    ORDERS = "SELECT buyer, order_id, total_cents - refunded_cents, card = order_id FROM orders WHERE payment != 'none'"
    LINES = """SELECT buyer, sku, promotion_id, kept, price_cents FROM orders JOIN lines USING (order_id)
        WHERE state = 'confirmed'"""
    # An unpaid order keeps its stock until the deadline that the shop knows.
    STOCK = """SELECT sku, units + (SELECT total(kept) FROM lines JOIN orders USING (order_id)
            WHERE sku = stock.sku AND payment = 'none' AND julianday(stock_until) > julianday())
        FROM stock"""
    FREE_STOCK = "SELECT units FROM stock WHERE sku = ?"
    ADD_STOCK = "UPDATE stock SET units = units + ? WHERE sku = ?"
    ALERTS = "SELECT order_id, message FROM alerts"
    JOBS = "SELECT order_id FROM jobs UNION ALL SELECT order_id FROM refunds"
    REFUND_COMMIT = "DELETE ON refunds"

    def __init__(self, name: str, url: str) -> None:
        super().__init__(name, url)
        self._key = 1
        self._guest_email = ""
        self._cart: dict[str, dict[str, Any]] = {}

    async def _product(self, sku: str) -> dict[str, Any]:
        async with self.http.get("/api/page") as response:
            return next(dict(product) for product in (await response.json())["products"] if product["sku"] == sku)

    async def _act(self, method: str, action: str, body: object = None) -> str | None:
        async with self.http.request(method, f"/api/orders/{self._key}{action}", json=body) as response:
            return None if response.ok else str((await response.json())["code"])

    async def catalogue(self) -> str:
        async with self.http.get("/api/page") as response:
            return await response.text()

    async def price(self, sku: str) -> int:
        return int((await self._product(sku))["price_cents"])

    async def has_buy_button(self, sku: str) -> bool:
        return bool((await self._product(sku))["buyable"])

    def take_new_cart(self) -> None:
        self._key, self._cart = self._key + 1, {}

    async def choose(self, **units: int) -> None:
        for sku, quantity in units.items():
            self._cart[sku] = (self._cart.get(sku) or await self._product(sku)) | {"quantity": quantity}

    async def see_new_prices(self) -> None:
        for sku, line in self._cart.items():
            line.update(await self._product(sku))

    async def check_out(self) -> str | None:
        lines = [line for line in self._cart.values() if line["quantity"]]
        guest = {"email": self._guest_email}
        async with self.http.put(f"/api/orders/{self._key}", params=guest, json=lines) as response:
            reply = await response.json()
        refusal = None if response.ok else str(reply["code"])
        self.messages = [f"{PRODUCTS[sku].title}: {note}" for sku, note in reply.get("notes", {}).items()]
        self.deadline = None if refusal else datetime.fromisoformat(reply["pay_by"])
        self.shown_total = reply.get("total_cents", self.shown_total)
        self._key += refusal in ("order_returned", "stock_taken")
        if refusal not in (None, "unavailable"):
            for sku, line in self._cart.items():
                sale, is_repriced = line["promotion_id"], sku in reply.get("repriced", [])
                line["quantity"] = reply.get("reduced", {}).get(sku, line["quantity"])
                if sale not in reply.get("kept", []) or is_repriced:
                    line.update(await self._product(sku))
                if refusal not in ("price_changed", "not_on_sale") and is_repriced and line["promotion_id"] == sale:
                    line.update(promotion_id=None, price_cents=line["usual_cents"])
        return refusal

    async def pay(self, card: str = "") -> str | None:
        return await self._act("POST", f"/pay?card={card}", {"total_cents": self.shown_total})

    async def press_pay(self) -> None:
        await self.pay()

    async def pay_on_delivery(self) -> str | None:
        return await self._act("POST", "/pay-on-delivery", {"total_cents": self.shown_total})

    async def pay_without_notice(self) -> None:
        assert await self._act("POST", "/pay?notice=later", {"total_cents": self.shown_total}) is None

    async def deliver_notice(self) -> None:
        assert await self._act("POST", "/notice") is None

    async def deliver_notice_for(self, order_id: str) -> None:
        """The order is one of hers, but need not be that of her cart."""
        await self.http.post(f"/api/orders/{order_id.removeprefix(f'{self.name}-')}/notice", raise_for_status=True)

    async def cancel(self) -> None:
        assert await self._act("POST", "/cancel") is None

    @contextlib.asynccontextmanager
    async def refund_button(self, sku: str) -> AsyncIterator[Button]:
        async def press() -> None:
            assert await self._act("POST", f"/refund/{sku}") is None

        yield press

    async def get_more(self, sku: str, sale: str, instead_of: str | None = None) -> None:
        path, line = f"/lines?instead_of={instead_of or ''}", await self._product(sku) | {"quantity": 1}
        if await self._act("POST", path, line | {"promotion_id": sale}):
            ordinary = {"promotion_id": None, "price_cents": line["usual_cents"]}
            assert await self._act("POST", path, line | ordinary) is None

    async def sign_in(self) -> None:
        await self.http.post(f"/api/sign-in/account{self.name}", raise_for_status=True)

    async def sign_out(self) -> None:
        self.http.cookie_jar.clear(lambda cookie: cookie.key == "account")
        self._guest_email = f"Account{self.name}@example.com"

    async def name_sale(self, sku: str, sale: str, cents: int) -> None:
        self._cart[sku] |= {"promotion_id": sale, "price_cents": cents}


class OscarBuyer(Buyer):
    """A guest who fills in Oscar's forms."""

    FEED = ""
    GETS_NOTICES = False
    # An address such as b1+account@example.com belongs to the buyer b1.
    _ORDERS = """WITH o AS (
        SELECT o.*, rtrim(lower(coalesce(email, guest_email)), '+account@example.com') AS buyer
        FROM order_order o LEFT JOIN auth_user u ON u.id = user_id)"""
    ORDERS = f"""{_ORDERS} SELECT buyer, number, round(100 * (amount_debited + amount_allocated - amount_refunded)),
            amount_allocated > 0
        FROM o JOIN payment_source ON order_id = o.id"""
    LINES = f"""{_ORDERS} SELECT buyer, upc, json_extract(quotes, '$.' || upc || '[0]'), num_allocated,
            round(100 * unit_price_incl_tax)
        FROM o JOIN order_line l ON l.order_id = o.id LEFT JOIN store_saleorder s ON s.order_id = o.id
        WHERE o.status != 'Unsettled'"""
    STOCK = """SELECT partner_sku, num_in_stock - coalesce(num_allocated, 0) + (
            SELECT total(json_extract(deducted, '$.' || partner_sku)) FROM store_cart
            WHERE julianday(stock_until) > julianday())
        FROM partner_stockrecord"""
    FREE_STOCK = "SELECT num_in_stock - coalesce(num_allocated, 0) FROM partner_stockrecord WHERE partner_sku = ?"
    ADD_STOCK = "UPDATE partner_stockrecord SET num_in_stock = num_in_stock + ? WHERE partner_sku = ?"
    ALERTS = """SELECT number, message FROM order_ordernote JOIN order_order o ON o.id = order_id
        WHERE message LIKE '%qiang%'"""
    JOBS = "SELECT order_id FROM store_saleorder WHERE pending"
    REFUND_COMMIT = "UPDATE ON payment_source"
    REOPENED = """SELECT number FROM order_order JOIN basket_basket b ON b.id = basket_id
        WHERE b.status != 'Submitted'"""
    LIMIT_COUPON = ("DELETE FROM voucher_voucherapplication", "UPDATE voucher_voucher SET usage = 'Single use'")
    CREATE_COUPON = (
        """REPLACE INTO offer_range (id, name, slug, description, is_public, includes_all_products, date_created)
            VALUES (1, 'All', 'all', '', FALSE, TRUE, datetime())""",
        "REPLACE INTO offer_condition (id, range_id, type, value) VALUES (1, 1, 'Count', 1)",
        "REPLACE INTO offer_benefit (id, range_id, type, value) VALUES (1, 1, 'Percentage', 25)",
        """REPLACE INTO offer_conditionaloffer (id, name, slug, description, offer_type, exclusive, status,
                condition_id, benefit_id, priority, total_discount, num_applications, num_orders, redirect_url,
                date_created)
            VALUES (1, 'Quarter', 'quarter', '', 'Voucher', TRUE, 'Open', 1, 1, 0, 0, 0, 0, '', datetime())""",
        """REPLACE INTO voucher_voucher (id, name, code, usage, start_datetime, end_datetime, num_basket_additions,
                num_orders, total_discount, date_created)
            VALUES (1, 'Quarter', 'QUARTER', 'Multi-use', datetime('now', '-1 day'), datetime('now', '+1 day'), 0, 0, 0,
                datetime())""",
        "REPLACE INTO voucher_voucher_offers (id, voucher_id, conditionaloffer_id) VALUES (1, 1, 1)",
    )

    def __init__(self, name: str, url: str) -> None:
        super().__init__(name, url)
        self._cart: dict[str, int] = {}
        self._guest_email = f"{name}@example.com"
        # The number of the last order, and the order and the position of each product that she has paid.
        self._number = ""
        self._paid: dict[str, tuple[str, int]] = {}

    async def _get(self, path: str) -> str:
        async with self.http.get(path, raise_for_status=True) as response:
            return await response.text()

    async def _post(self, path: str, form: dict[str, Any]) -> str:
        token = next(cookie.value for cookie in self.http.cookie_jar if cookie.key == "csrftoken")
        headers = {"X-CSRFToken": token}
        async with self.http.post(path, data=form, headers=headers, raise_for_status=True) as response:
            return await response.text()

    async def catalogue(self) -> str:
        return await self._get("/")

    async def price(self, sku: str) -> int:
        page = await self._get(f"/catalogue/{sku}_{product_id(sku)}/")
        return int(Decimal(find(r'<p class="price_color">\D*([\d,.]+)', page).replace(",", "")) * 100)

    async def has_buy_button(self, sku: str) -> bool:
        return 'id="add_to_basket_form"' in await self._get(f"/catalogue/{sku}_{product_id(sku)}/")

    def take_new_cart(self) -> None:
        self._cart = {}

    async def choose(self, **units: int) -> None:
        is_new, is_edit = not self._cart, units.keys() & self._cart.keys()
        for sku, quantity in units.items():
            if sku not in self._cart:
                await self.price(sku)
                await self._post(f"/basket/add/{product_id(sku)}/", {"quantity": quantity})
            self._cart[sku] = quantity
        if is_edit:
            form = dict(re.findall(r'name="(form-[\w-]+)" value="(\w*)"', await self._get("/basket/")))
            await self._post("/basket/", form | {f"form-{n}-quantity": it for n, it in enumerate(self._cart.values())})
            self._cart = {sku: quantity for sku, quantity in self._cart.items() if quantity}
        if is_new:
            await self._post("/checkout/", {"username": self._guest_email, "options": "anonymous"})

    async def see_new_prices(self) -> None:
        await self._get("/basket/")

    async def check_out(self) -> str | None:
        page = await self._get("/checkout/preview/")
        self.messages = [html.unescape(it).strip() for it in re.findall(REFUSAL_TEXT, page, re.DOTALL)]
        self._note_total(page)
        shown = re.search(r"place your order by ([\d :-]+) UTC", page)
        self.deadline = datetime.fromisoformat(f"{shown[1]}Z") if shown else None
        if re.search(r"no longer available to buy \((no stock|a maximum)", page):
            return "out_of_stock"
        if "Please either sign in" in page:
            return "sign_in_required"
        # Oscar has taken nothing into the basket, or finds a line of it unavailable.
        if "You need to add some items" in page or "no longer available to buy" in page:
            return "not_on_sale"
        return None if 'value="place_order"' in page else find(r"alert-refusal-(\w+)", page)

    async def pay(self, card: str = "") -> str | None:
        return await self._place_order({"card": card or self.name})

    async def press_pay(self) -> None:
        await self._post("/checkout/preview/", {"action": "place_order", "total": self.shown_total, "card": self.name})

    async def pay_on_delivery(self) -> str | None:
        return await self._place_order({"on_delivery": "yes"})

    async def _place_order(self, payment: dict[str, str]) -> str | None:
        page = await self._post("/checkout/preview/", {"action": "place_order", "total": self.shown_total, **payment})
        self._note_total(page)
        if "card was declined" in page:
            return "declined"
        if "alert-refusal-" in page:
            return find(r"alert-refusal-(\w+)", page)
        if 'value="place_order"' in page:
            return "shown_again"
        if "no longer available to buy" in page:
            return "out_of_stock"
        self.note_order(find(r"Order (\d+)", page))
        return None

    def _note_total(self, page: str) -> None:
        if total := re.search(r'name="total" value="(.*?)"', page):
            self.shown_total = total[1]

    def note_order(self, number: str) -> None:
        """Her cart has become the order with this number."""
        self._number = number
        self._paid |= {sku: (number, position) for position, sku in enumerate(self._cart)}
        self._cart = {}

    async def cancel(self) -> None:
        # Oscar has an order only once it is paid.
        await self.pay()
        async with self._cancel_button(self._number, None) as press:
            await press()

    def refund_button(self, sku: str) -> contextlib.AbstractAsyncContextManager[Button]:
        return self._cancel_button(*self._paid[sku])

    async def get_more(self, sku: str, sale: str, instead_of: str | None = None) -> None:
        # Oscar's staff cannot edit an order's lines, so a further unit is a new order.
        await self.choose(**{sku: 1})
        assert await self.check_out() is None
        assert await self.pay() is None
        if instead_of:
            await self.get_refund(instead_of)

    async def sign_in(self) -> None:
        form = {"email": f"{self.name}+account@example.com", "password1": "a-long-one", "password2": "a-long-one"}
        assert "Logout" in await self._post("/accounts/register/", form)

    async def sign_out(self) -> None:
        await self._get("/accounts/logout/")
        self._guest_email = f"{self.name}+Account@example.com"

    async def use_coupon(self) -> None:
        await self._post("/basket/vouchers/add/", {"code": "QUARTER"})

    @contextlib.asynccontextmanager
    async def _cancel_button(self, number: str, position: int | None) -> AsyncIterator[Button]:
        staff, path = OscarBuyer("staff", self.url), f"/dashboard/orders/{number}/"
        async with staff.http:
            await staff._get("/dashboard/login/")
            login = {"username": "staff@example.com", "password": "example"}
            page = await staff._post(f"/dashboard/login/?next={path}", login)
            form = {"order_action": "change_order_status"}
            if position is not None:
                line = re.findall(r'name="selected_line" value="(\d+)"', page)[position]
                form = {"line_action": "change_line_statuses", "selected_line": line, f"selected_line_qty_{line}": "1"}
            yield functools.partial(staff._post, path, form | {"new_status": "Cancelled"})


def product_id(sku: str) -> int:
    return list(PRODUCTS).index(sku) + 1


def find(pattern: str, page: str) -> str:
    found = re.search(pattern, page)
    assert found, f"no {pattern} in: {' '.join(re.sub('<[^>]*>', ' ', page).split())}"
    return found[1]
