"""The buyers and the staff of `examples/minimal/minimal_shop.py`, whose sales have a stock that is set aside."""

from collections import Counter
from datetime import UTC, datetime
from typing import Any

import aiohttp

from buyers import Buyer
from stage import SALE, Stage, eventually


class MinimalBuyer(Buyer):
    FEED = ""
    GETS_NOTICES = False
    ORDERS = """SELECT pin, payment_id, (SELECT sum(charged_cents) FROM lines WHERE payment_id = p.payment_id)
            - (SELECT coalesce(sum(cents), 0) FROM refunds WHERE payment_id = p.payment_id), 0
        FROM payments p JOIN carts USING (cart_id) WHERE state != 'started'"""
    LINES = """SELECT pin, sku, promotion_id, kept, total_cents / quantity
        FROM payments JOIN carts USING (cart_id) JOIN lines USING (payment_id) WHERE state = 'settled'"""
    STOCK = "SELECT sku, units FROM products"
    FREE_STOCK = "SELECT units FROM products WHERE sku = ?"
    ADD_STOCK = "UPDATE products SET units = units + ? WHERE sku = ?"
    # This shop only logs.
    ALERTS = "SELECT NULL, NULL WHERE 0"
    JOBS = "SELECT payment_id FROM payments WHERE state = 'queued' UNION ALL SELECT sku FROM refunds WHERE NOT paid"
    REFUND_COMMIT = "UPDATE ON refunds"

    def __init__(self, name: str, url: str) -> None:
        super().__init__(name, url)
        self.percent_off = 0
        # The payment page that she has open.
        self.page: dict[str, Any] = {}
        self._cart_id: str | None = None
        self._paid_id = ""

    async def call(self, name: str, *values: object) -> Any:
        async with self.http.post(f"/{name}", json=values, raise_for_status=True) as response:
            return await response.json()

    async def cart_id(self) -> str:
        self._cart_id = self._cart_id or await self.call("new_cart", self.name)
        return self._cart_id

    async def price(self, sku: str) -> int:
        return int((await self.call("offer", sku))["cents"])

    async def has_buy_button(self, sku: str) -> bool:
        return bool((await self.call("offer", sku))["buyable"])

    def take_new_cart(self) -> None:
        self._cart_id = None

    async def choose(self, **units: int) -> None:
        for sku, quantity in units.items():
            await self.call("set_quantity", await self.cart_id(), sku, quantity)

    async def totals(self) -> dict[str, int]:
        """She looks at her cart."""
        return dict(await self.call("show_cart", await self.cart_id()))

    async def check_out(self) -> str | None:
        page = await self.call("check_out", await self.cart_id(), "203.0.113.9", self.percent_off)
        if isinstance(page, str):
            return page
        self.page, self.deadline = page, datetime.fromisoformat(page["deadline"])
        return None

    async def pay(self, card: str = "") -> str | None:
        self._paid_id = self.page["payment_id"]
        refusal: str | None = await self.call("pay", self._paid_id, self.page["cents"], card or self.name)
        return refusal

    async def cancel(self) -> None:
        await self.call("give_up", await self.cart_id())

    async def get_refund(self, sku: str) -> None:
        await self.call("take_back", self._paid_id, sku)

    # The shop lacks these features, so no scenario that uses them applies to it.

    async def catalogue(self) -> str:
        raise NotImplementedError

    async def see_new_prices(self) -> None:
        raise NotImplementedError

    async def pay_on_delivery(self) -> str | None:
        raise NotImplementedError

    async def get_more(self, sku: str, sale: str, instead_of: str | None = None) -> None:
        raise NotImplementedError

    async def sign_in(self) -> None:
        raise NotImplementedError


class MinimalStage(Stage):
    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        # By sale, the units that came back before their settle, which then did not sell them.
        self.returned_unsold = Counter[str]()

    def buyer(self) -> MinimalBuyer:
        buyer = super().buyer()
        assert isinstance(buyer, MinimalBuyer)
        return buyer

    async def call(self, name: str, *values: object) -> Any:
        assert isinstance(self.visitor, MinimalBuyer)
        return await self.visitor.call(name, *values)

    async def sale(self, sku: str, units: int, *, is_shown: bool = True, **terms: Any) -> str:
        sale = await super().sale(sku, units, is_shown=False, **terms)
        await self.call("set_aside", sale, sku, units)
        if is_shown:
            await self.shows(sku, SALE)
        return sale

    def set_aside(self, sale: str) -> int:
        return int(self.query("SELECT total(units) FROM set_aside WHERE promotion_id = ?", sale)[0][0])

    async def end(self, sale: str) -> None:
        async def has_ended() -> None:
            assert (await self.qiang.get_promotion(sale)).state == "ended"

        await self.qiang.merge_promotion(sale, ends_at=datetime.now(UTC))
        await eventually(has_ended)

    async def try_to_close(self, sale: str, *, with_shop_token: bool = False) -> bool | str:
        result: bool | str = await self.call("close_sale", sale, None, with_shop_token)
        return result

    async def closes(self, sale: str) -> None:
        async def is_closed() -> None:
            assert (result := await self.try_to_close(sale)) is True, result

        await eventually(is_closed)

    async def dies_while_closing(self, sale: str, crash: str) -> None:
        async def dies() -> None:
            try:
                result = await self.call("close_sale", sale, crash, False)
            except (aiohttp.ServerDisconnectedError, aiohttp.ClientOSError):
                return
            # The end of a sale raises its version a moment later, so the removal can get `version_conflict`.
            raise AssertionError(f"the closing has returned {result}, and has not crashed {crash}")

        await eventually(dies)
        await self.kill_shop()
        await self.start_shop()

    async def compare_books(self, sales: list[str]) -> None:
        """This shop never reports a return, so qiang must have sold the kept units and the returned ones."""
        await super().compare_books([])
        sold = """SELECT total(kept), total(units)
            FROM lines JOIN payments USING (payment_id)
            LEFT JOIN (SELECT * FROM refunds WHERE reason = 'returned') USING (payment_id, sku)
            WHERE promotion_id = ? AND state = 'settled'"""
        for sale in sales:
            ((kept, returned),), promotion = self.query(sold, sale), await self.qiang.get_promotion(sale)
            returned -= self.returned_unsold[sale]
            assert kept + returned == promotion.confirmed, f"{kept} are kept and {returned} returned of {promotion}"

    async def end_scenario(self) -> None:
        await super().end_scenario()
        for (sale,) in self.query("SELECT promotion_id FROM set_aside"):
            await self.closes(sale)
