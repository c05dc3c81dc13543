"""What happens in a real shop. Each scenario states the goods and the money that its buyers must end up with."""

import asyncio
from collections.abc import Awaitable, Callable

from qiang import Limits

from shop.catalogue import PRODUCTS
from stage import SALE, Stage

MUG, CABLE = PRODUCTS["mug"].usual_cents, PRODUCTS["cable"].usual_cents
# The default timeout of a call of the client library.
CLIENT_TIMEOUT_S = 10

Scenario = Callable[[Stage], Awaitable[None]]
SCENARIOS: list[Scenario] = []


def scenario(function: Scenario) -> Scenario:
    SCENARIOS.append(function)
    return function


@scenario
async def the_usual_price_returns_after_the_sell_out(s: Stage) -> None:
    await s.sale("mug", 1)
    await s.pays(await s.reserves(mug=1), SALE, mug=1)
    await s.shows("mug", MUG)
    await s.pays(await s.reserves(mug=1), MUG, mug=1)


@scenario
async def twenty_buyers_compete_for_five_units(s: Stage) -> None:
    await s.sale("mug", 5)
    buyers = [s.buyer() for _ in range(20)]
    for buyer in buyers:
        await buyer.choose(mug=1)
    refusals = await asyncio.gather(*(buyer.check_out() for buyer in buyers))
    assert (refusals.count(None), refusals.count("sold_out")) == (5, 15), refusals
    for buyer, refusal in zip(buyers, refusals, strict=True):
        if not refusal:
            await s.pays(buyer, SALE, mug=1)


@scenario
async def a_declined_card_is_followed_by_a_good_one(s: Stage) -> None:
    await s.sale("mug", 5, limits=Limits(per_pin=1))
    ann = await s.reserves(mug=1)
    assert await ann.pay("declined") == "declined"
    await s.pays(await s.reserves(ann), SALE, mug=1)


@scenario
async def the_cart_is_edited(s: Stage) -> None:
    sale, ann = await s.sale("mug", 2), s.buyer()
    for units in (2, 1, 2, 0):
        await s.reserves(ann, mug=units, cable=1)
        await s.holds(sale, units)
    await s.shows("mug", SALE)
    await s.pays(await s.reserves(ann, mug=1), SALE + CABLE, mug=1, cable=1)


@scenario
async def the_price_changes_before_the_checkout(s: Stage) -> None:
    sale = await s.sale("mug", 9)
    ann, bob, cai = s.buyer(), await s.reserves(mug=1), await s.reserves(mug=1)
    await ann.choose(mug=2)
    await bob.choose(mug=2)
    await s.qiang.merge_promotion(sale, price={"promotion_cents": 1_500})
    await s.shows("mug", 1_500)
    for buyer in (ann, bob):
        assert await buyer.check_out() == "price_changed"
        await s.pays(await s.reserves(buyer), 3_000, mug=2)
    await s.pays(await s.reserves(cai), SALE, mug=1)


@scenario
async def an_order_expires(s: Stage) -> None:
    sale, ann = await s.sale("mug", 1), await s.reserves(mug=1)
    await s.expire(sale)
    await s.reserves(ann)
    await s.expire(sale)
    await s.gets(ann, 0)


@scenario
async def an_order_is_cancelled(s: Stage) -> None:
    await s.sale("mug", 1)
    ann = await s.reserves(mug=1, cable=1)
    await ann.cancel()
    await s.gets(ann, 0)


@scenario
async def the_shop_refunds_one_of_two_sale_lines(s: Stage) -> None:
    await asyncio.gather(s.sale("mug", 1), s.sale("cable", 1))
    await s.pays(ann := await s.reserves(mug=1, cable=1), 2 * SALE, mug=1, cable=1)
    await ann.get_refund("cable")
    await s.gets(ann, SALE, mug=1)


@scenario
async def the_shop_refunds_the_only_sale_line_of_a_mixed_order(s: Stage) -> None:
    await s.sale("mug", 1)
    await s.pays(ann := await s.reserves(mug=1, cable=1), SALE + CABLE, mug=1, cable=1)
    await ann.get_refund("mug")
    await s.gets(ann, CABLE, cable=1)


@scenario
async def support_refunds_in_qiang(s: Stage) -> None:
    sale = await s.sale("mug", 2)
    await s.pays(ann := await s.reserves(mug=2, cable=1), 2 * SALE + CABLE, mug=2, cable=1)
    for units in (1, 0):
        assert await s.qiang.change_order(await s.order_id(sale), items={sale: units}, refund=True)
        await s.gets(ann, units * SALE + CABLE, mug=units, cable=1)


@scenario
async def a_late_payment_finds_its_units(s: Stage) -> None:
    sale, ann = await s.sale("mug", 1), await s.reserves(mug=1)
    await s.expire(sale)
    await s.pays(ann, SALE, mug=1)


@scenario
async def a_late_payment_finds_the_sale_sold_out(s: Stage) -> None:
    sale, bob = await s.sale("mug", 1), s.buyer()
    await bob.choose(mug=1)
    ann = await s.reserves(mug=1, cable=1)
    await s.expire(sale)
    await s.pays(await s.reserves(bob), SALE, mug=1)
    await s.pays(ann, CABLE, cable=1)


@scenario
async def one_of_two_sales_is_called_off(s: Stage) -> None:
    sale, _ = await asyncio.gather(s.sale("mug", 1), s.sale("cable", 1))
    ann = await s.reserves(mug=1, cable=1)
    await s.qiang.call_off_promotion(sale)
    await s.holds(sale, 0)
    await s.pays(ann, SALE, cable=1)


@scenario
async def a_buyer_returns_after_support_has_cancelled_her_order(s: Stage) -> None:
    sale, ann = await s.sale("mug", 5), await s.reserves(mug=1)
    assert await s.qiang.cancel(await s.order_id(sale), reason="user")
    assert await ann.check_out() == "order_returned"
    await s.pays(await s.reserves(ann), SALE, mug=1)


@scenario
async def sales_for_the_app_and_in_other_currencies_are_skipped(s: Stage) -> None:
    await s.sale("mug", 5, is_shown=False, channels=["app"])
    await s.sale("mug", 5, is_shown=False, currency="EUR")
    # Once the shop shows this sale, it has also read the earlier ones.
    await s.sale("cable", 5)
    await s.pays(await s.reserves(mug=1), MUG, mug=1)


@scenario
async def a_buyer_goes_back_to_the_cart_with_the_last_unit(s: Stage) -> None:
    await s.sale("mug", 1)
    await (rival := s.buyer()).choose(mug=1)
    ann = await s.reserves(mug=1)
    await s.shows("mug", MUG)
    await ann.choose(cable=1)
    assert await rival.check_out() == "sold_out"
    await s.pays(await s.reserves(ann), SALE + CABLE, mug=1, cable=1)


@scenario
async def the_shop_dies_after_reserving_a_limited_unit_and_a_last_one(s: Stage) -> None:
    sale, _ = await asyncio.gather(s.sale("mug", 1), s.sale("cable", 5, limits=Limits(per_pin=1)))
    await (ann := s.buyer()).choose(mug=1, cable=1)
    s.network.loses_responses = True
    attempt = asyncio.create_task(ann.check_out())
    await s.holds(sale, 1)
    attempt.cancel()
    await s.kill_shop()
    s.network.loses_responses = False
    await s.start_shop()
    await s.shows("mug", MUG)
    await s.pays(await s.reserves(ann), 2 * SALE, mug=1, cable=1)


@scenario
async def a_payment_arrives_while_qiang_is_down(s: Stage) -> None:
    sale, ann = await s.sale("mug", 1), await s.reserves(mug=1)
    s.network.cut()
    assert await ann.pay() is None
    await s.holds(sale, 1)
    s.network.is_down = False
    await s.gets(ann, SALE, mug=1)


@scenario
async def twelve_buyers_check_out_while_qiang_is_down(s: Stage) -> None:
    await s.sale("mug", 50)
    first, *others = buyers = [s.buyer() for _ in range(13)]
    for buyer in buyers:
        await buyer.choose(mug=1)
    s.network.cut()
    assert await first.check_out() == "unavailable"
    await asyncio.sleep(1)
    crowd = asyncio.gather(*(buyer.check_out() for buyer in others))
    await asyncio.sleep(0.1)
    # The outage is known by now. A page behind checkouts that wait for qiang would exceed this deadline.
    async with asyncio.timeout(CLIENT_TIMEOUT_S - 1):
        assert await s.visitor.price("cable") == CABLE
    assert await crowd == ["unavailable"] * 12
    ann = await s.reserves(cable=1)
    assert await ann.pay() is None
    await s.gets(ann, CABLE, cable=1)
    s.network.is_down = False


QUICK_SCENARIOS = [
    the_cart_is_edited,
    the_shop_refunds_the_only_sale_line_of_a_mixed_order,
    support_refunds_in_qiang,
    a_late_payment_finds_its_units,
    one_of_two_sales_is_called_off,
    sales_for_the_app_and_in_other_currencies_are_skipped,
]
