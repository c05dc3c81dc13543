"""What happens in a real shop. Each scenario states the goods and the money that its buyers must end up with."""

import asyncio
import contextlib
import uuid
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta

from qiang import ApiError, Draw, FeedPosition, Limits, Price, WaitingList

from buyers import Buyer, OscarBuyer, ShopBuyer
from shop.catalogue import CURRENCY, PRODUCTS
from shop.checkout import SETTLE_MARGIN
from shop.sentences import REFUSALS, order_limit_note
from stage import SALE, WITHIN_S, Stage, eventually

MUG, LAMP, CABLE, SNEAKERS = (PRODUCTS[sku].usual_cents for sku in ("mug", "lamp", "cable", "sneakers"))
EARBUDS, WATCH = PRODUCTS["earbuds"].usual_cents, PRODUCTS["smartwatch"].usual_cents
MARGIN_MS = SETTLE_MARGIN.seconds * 1000
# The default timeout of a call of the client library.
CLIENT_TIMEOUT_S = 10
# The shortest retention of orders and flows, and how long qiang may take to delete them.
RETENTION_MS = 60_000
DELETES_WITHIN_S = 300

Scenario = Callable[[Stage], Awaitable[None]]
SCENARIOS: list[Scenario] = []
# These scenarios start in qiang's console, so a shop without the change feed skips them.
NEED_FEED: set[Scenario] = set()
# A shop that charges within the buyer's request skips these.
NEED_NOTICES: set[Scenario] = set()
# A shop that keeps each line's sale on its server skips these.
NEED_NAMED_SALES: set[Scenario] = set()
# A shop without coupons skips these.
NEED_COUPONS: set[Scenario] = set()


def scenario(function: Scenario) -> Scenario:
    SCENARIOS.append(function)
    return function


def needs_feed(function: Scenario) -> Scenario:
    NEED_FEED.add(function)
    return function


def needs_notices(function: Scenario) -> Scenario:
    NEED_NOTICES.add(function)
    return function


def needs_named_sales(function: Scenario) -> Scenario:
    NEED_NAMED_SALES.add(function)
    return function


def needs_coupons(function: Scenario) -> Scenario:
    NEED_COUPONS.add(function)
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
    refusals = await asyncio.gather(*(s.checks_out(buyer) for buyer in buyers))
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
        assert await s.checks_out(buyer) == "price_changed"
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
@needs_feed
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
    assert await s.checks_out(ann) == "order_returned"
    await s.pays(await s.reserves(ann), SALE, mug=1)


@scenario
async def a_buyer_returns_after_support_has_confirmed_her_unpaid_order(s: Stage) -> None:
    sale, ann = await s.sale("mug", 5), await s.reserves(mug=1)
    assert await s.qiang.confirm(order_id := await s.order_id(sale))
    await ann.choose(mug=2)
    assert await s.checks_out(ann) in ("order_returned", "order_confirmed")
    await s.reserves(ann)
    assert await s.qiang.cancel(order_id, reason="user", refund=True)
    await s.pays(ann, 2 * SALE, mug=2)


@scenario
async def sales_for_the_app_and_in_other_currencies_are_skipped(s: Stage) -> None:
    await s.sale("mug", 5, is_shown=False, channels=["app"])
    await s.sale("mug", 5, is_shown=False, currency="EUR")
    # Once the shop shows this sale, it has also read the earlier ones.
    await s.sale("cable", 5)
    await s.pays(await s.reserves(mug=1), MUG, mug=1)


@scenario
async def a_product_with_a_pending_draw_sells_at_its_usual_price(s: Stage) -> None:
    draw = Draw(datetime.now(UTC) + timedelta(hours=1))
    await s.sale("mug", 5, is_shown=False, waiting_list=WaitingList(max=10), draw=draw)
    # Once the shop shows this sale, it has also read the earlier one.
    await s.sale("cable", 5)
    await s.shows_buy_button("mug")
    await s.pays(await s.reserves(mug=1), MUG, mug=1)


@scenario
async def a_buyer_goes_back_to_the_cart_with_the_last_unit(s: Stage) -> None:
    await s.sale("mug", 1)
    await (rival := s.buyer()).choose(mug=1)
    ann = await s.reserves(mug=1)
    await s.shows("mug", MUG)
    await ann.choose(cable=1)
    assert await s.checks_out(rival) == "sold_out"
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
    buyers = [s.buyer() for _ in range(12)]
    for buyer in buyers:
        await buyer.choose(mug=1)
    s.network.cut()
    # The client does not know of the outage yet, so each checkout waits for its own timeout.
    async with asyncio.timeout(CLIENT_TIMEOUT_S - 1):
        crowd = asyncio.gather(*(buyer.check_out() for buyer in buyers))
        await asyncio.sleep(0.1)
        async with asyncio.timeout(CLIENT_TIMEOUT_S / 2):
            assert await s.visitor.price("cable") == CABLE
        assert await crowd == ["unavailable"] * 12
    ann = await s.reserves(cable=1)
    assert await ann.pay() is None
    await s.gets(ann, CABLE, cable=1)
    s.network.is_down = False


@scenario
async def the_shop_starts_and_refunds_while_qiang_is_down(s: Stage) -> None:
    await s.sale("mug", 1)
    await s.pays(ann := await s.reserves(mug=1, cable=1), SALE + CABLE, mug=1, cable=1)
    s.network.cut()
    await s.kill_shop()
    await s.start_shop()
    await ann.get_refund("mug")
    s.expect(ann, CABLE, cable=1)
    await s.has_money_right()
    s.network.is_down = False
    await s.gets(ann, CABLE, cable=1)


@scenario
async def the_shop_exchanges_a_size_and_everything_comes_back(s: Stage) -> None:
    _, large = await asyncio.gather(s.sale("mug", 1), s.sale("lamp", 1))
    await s.pays(ann := await s.reserves(mug=1, cable=1), SALE + CABLE, mug=1, cable=1)
    await ann.get_more("lamp", large, instead_of="mug")
    await s.gets(ann, SALE + CABLE, lamp=1, cable=1)
    assert (await s.qiang.get_promotion(large)).confirmed == 1
    for sku in ("lamp", "cable"):
        await ann.get_refund(sku)
    await s.gets(ann, 0)


@scenario
@needs_feed
async def support_exchanges_a_size_in_qiang_and_everything_comes_back(s: Stage) -> None:
    for keeps_price in (True, False):
        medium, large = await asyncio.gather(s.sale("mug", 1), s.sale("lamp", 1))
        await s.qiang.merge_promotion(large, price={"promotion_cents": SALE - 200})
        await s.pays(ann := await s.reserves(mug=1, cable=1), SALE + CABLE, mug=1, cable=1)
        order_id = await s.order_id(medium)
        assert await s.qiang.change_order(
            order_id, items={medium: 0}, take={large: 1}, keep_price=keeps_price, refund=not keeps_price
        )
        await s.alerts(order_id, "exchanged")
        await s.has_money_right()
        for sku in ("mug", "cable"):
            await ann.get_refund(sku)
        s.expect(ann, 0)
        await s.has_money_right()
        # The person who was told releases the other size.
        assert await s.qiang.cancel(order_id, reason="user", refund=True)
        await s.gets(ann, 0)
        await s.end_scenario()


@scenario
@needs_feed
async def a_person_repeats_an_exchange_of_the_console_in_the_shop(s: Stage) -> None:
    medium, large = await asyncio.gather(s.sale("mug", 1), s.sale("lamp", 1))
    await s.pays(ann := await s.reserves(mug=1), SALE, mug=1)
    order_id = await s.order_id(medium)
    assert await s.qiang.change_order(order_id, items={medium: 0}, take={large: 1}, keep_price=True)
    await s.alerts(order_id, "exchanged")
    await ann.get_more("lamp", large, instead_of="mug")
    await s.gets(ann, SALE, lamp=1)
    assert await s.qiang.cancel(order_id, reason="user", refund=True)
    await s.gets(ann, 0)


@scenario
async def the_shop_adds_sale_units_until_the_sale_is_sold_out(s: Stage) -> None:
    sale = await s.sale("mug", 2)
    await s.pays(ann := await s.reserves(mug=1), SALE, mug=1)
    await ann.get_more("mug", sale)
    await s.gets(ann, 2 * SALE, mug=2)
    await s.shows("mug", MUG)
    await ann.get_more("mug", sale)
    await s.gets(ann, 2 * SALE + MUG, mug=3)


@scenario
async def staff_add_a_unit_through_the_sale_of_another_product(s: Stage) -> None:
    sale = await s.sale("cable", 2)
    await s.pays(ann := await s.reserves(cable=1), SALE, cable=1)
    await ann.get_more("smartwatch", sale)
    await s.gets(ann, SALE + WATCH, cable=1, smartwatch=1)


@scenario
async def a_buyer_presses_pay_several_times_at_once(s: Stage) -> None:
    await s.sale("mug", 9)
    # One attempt can miss the race.
    for _ in range(3):
        ann = await s.reserves(mug=2)
        await asyncio.gather(*(ann.press_pay() for _ in range(4)))
        await s.gets(ann, 2 * SALE, mug=2)
        assert not s.query(ann.REOPENED)


@scenario
@needs_notices
async def a_payment_notice_arrives_twice_at_once(s: Stage) -> None:
    await s.sale("mug", 9)
    ann = await s.reserves(mug=2)
    assert isinstance(ann, ShopBuyer)
    await ann.pay_without_notice()
    await s.at_once(ann.deliver_notice(), ann.deliver_notice())
    await s.gets(ann, 2 * SALE, mug=2)


@scenario
@needs_notices
async def an_unknown_payment_of_a_restored_shop_goes_to_a_person_and_pays_no_later_order(s: Stage) -> None:
    # The backup lacks her whole order, or only its charge.
    for is_order_in_backup in (False, True):
        sale, ann = await s.sale("mug", 9), s.buyer()
        assert isinstance(ann, ShopBuyer)
        await ann.choose(mug=1)
        if is_order_in_backup:
            await s.reserves(ann)
        async with s.restores_database():
            await s.reserves(ann)
            await ann.pay_without_notice()
        order_id = await s.order_id(sale)
        s.expect_unknown_payment(order_id, SALE)

        await ann.deliver_notice_for(order_id)
        await s.alerts(order_id, "payment")

        # Her browser still has the old number, under which the provider would not charge her again.
        await ann.choose(mug=2)
        assert await s.checks_out(ann) == "order_returned"
        await s.shows("mug", SALE)
        await ann.see_new_prices()
        await s.reserves(ann)
        await ann.deliver_notice_for(order_id)
        await s.gets(ann, 0)
        await s.pays(ann, 2 * SALE, mug=2)

        # The person who was told releases the old hold.
        assert await s.qiang.cancel(order_id, reason="user")
        await s.end_scenario()


@scenario
async def an_unknown_payment_of_another_site_is_not_refunded(s: Stage) -> None:
    """The other site shares the provider's account and the sale, so its order is also in the change feed."""
    sale, stranger = await s.sale("mug", 9), s.buyer()
    order_id = f"{stranger.name}-1"
    assert await s.qiang.reserve(order_id=order_id, pin="stranger", ip="192.0.2.1", channel="web", items={sale: 1})
    s.charge_for_another_site(order_id, SALE)
    await s.qiang.settle(order_id, {sale: 1})

    # Oscar charges within the buyer's request, and has no route for notices.
    if isinstance(stranger, ShopBuyer):
        await stranger.deliver_notice_for(order_id)
        await s.alerts(order_id, "payment")

    assert await s.qiang.cancel(order_id, reason="user", refund=True)
    if s.reads_feed:
        feed = s.qiang.changes(after=FeedPosition("now"), follow=False)
        assert not [change async for change in feed]
        await s.has_read(feed.position.cursor)

    # The shop's jobs run for this purchase, and must leave the other payment alone.
    await s.pays(await s.reserves(mug=1), SALE, mug=1)


@scenario
async def two_of_the_staff_refund_the_same_line_at_once(s: Stage) -> None:
    await s.sale("mug", 9)
    await s.pays(ann := await s.reserves(mug=2, cable=1), 2 * SALE + CABLE, mug=2, cable=1)
    async with ann.refund_button("mug") as first, ann.refund_button("mug") as second:
        await s.at_once(first(), second())
    await s.gets(ann, CABLE, cable=1)


@scenario
async def a_checkout_with_fewer_units_fails_after_its_grant_while_a_payment_page_is_open(s: Stage) -> None:
    sale, ann = await s.sale("mug", 9), await s.reserves(mug=2)
    await ann.choose(mug=1)
    s.network.loses_responses = True
    assert await ann.check_out() == "unavailable"
    await s.holds(sale, 1)
    s.network.loses_responses = False

    # She returns to the page that shows two mugs. It may ask her again, but must sell what it charges.
    await ann.choose(mug=2)

    async def has_paid() -> None:
        assert (refusal := await ann.pay()) is None, refusal

    await eventually(has_paid)
    await s.gets(ann, 2 * SALE, mug=2)


@scenario
async def a_refused_checkout_releases_a_line_while_a_payment_page_is_open(s: Stage) -> None:
    sale, ann = await s.sale("mug", 9), await s.reserves(mug=1)
    await ann.choose(mug=2)
    await s.qiang.merge_promotion(sale, price={"promotion_cents": 1_500})
    await s.shows("mug", 1_500)
    assert await s.checks_out(ann) == "price_changed"

    # The old page must not charge her for a unit that she no longer holds.
    assert await ann.pay() is not None
    await s.pays(await s.reserves(ann), 3_000, mug=2)


@scenario
async def staff_release_a_unit_in_qiang_and_press_the_refund_button(s: Stage) -> None:
    # They press it at once, or after the shop has read the change.
    for waits in {False, s.reads_feed}:
        sale = await s.sale("mug", 2)
        await s.pays(ann := await s.reserves(mug=2, cable=1), 2 * SALE + CABLE, mug=2, cable=1)
        assert await s.qiang.change_order(await s.order_id(sale), items={sale: 1}, refund=True)
        if waits:
            await s.gets(ann, SALE + CABLE, mug=1, cable=1)
        await ann.get_refund("mug")
        await s.gets(ann, CABLE, cable=1)
        await s.end_scenario()


@scenario
async def the_shop_dies_between_a_refund_and_its_commit(s: Stage) -> None:
    sale, _ = await asyncio.gather(s.sale("mug", 1), s.sale("lamp", 1))
    ann = await s.reserves(mug=1, lamp=1, cable=1)
    await s.qiang.call_off_promotion(sale)
    async with s.dies_after_the_next_refund():
        assert await ann.pay() is None
    await s.gets(ann, SALE + CABLE, lamp=1, cable=1)
    async with s.dies_after_the_next_refund():
        await ann.get_refund("lamp")
    await ann.get_refund("lamp")
    await s.gets(ann, CABLE, cable=1)


@scenario
async def a_page_is_still_open_after_the_expiry_and_the_sell_out(s: Stage) -> None:
    sale, bob = await s.sale("mug", 1, payment_timeout_ms=1_000), s.buyer()
    await bob.choose(mug=1)
    ann = await s.reserves(mug=1, cable=1)
    await s.holds(sale, 0)
    await s.qiang.merge_promotion(sale, payment_timeout_ms=600_000)
    await s.pays(await s.reserves(bob), SALE, mug=1)
    assert await ann.pay() == "sold_out"
    # The page still shows the sale price, so a second click must not charge the usual one.
    assert await ann.pay() is not None
    await s.gets(ann, 0)


@scenario
async def a_page_is_still_open_after_the_expiry_and_the_unit_is_free(s: Stage) -> None:
    sale, ann = await s.sale("mug", 1, payment_timeout_ms=1_000), await s.reserves(mug=1)
    await s.holds(sale, 0)
    await s.pays(ann, SALE, mug=1)


@scenario
async def a_bank_transfer_arrives_after_the_usual_deadline(s: Stage) -> None:
    sale, ann = await s.sale("mug", 1, payment_timeout_ms=5_000), await s.reserves(mug=1)
    assert await s.qiang.change_order(await s.order_id(sale), pay_by=datetime.now(UTC) + timedelta(days=7))
    await asyncio.sleep(7)
    await s.holds(sale, 1)
    await s.pays(ann, SALE, mug=1)


@scenario
async def a_guest_signs_in_while_she_holds_the_last_unit(s: Stage) -> None:
    await s.sale("mug", 1)
    ann = await s.reserves(mug=1)
    await s.shows("mug", MUG)
    await ann.sign_in()
    await s.pays(await s.reserves(ann), SALE, mug=1)


@scenario
async def a_customer_signs_out_and_keeps_her_limit(s: Stage) -> None:
    await s.sale("mug", 9, limits=Limits(per_pin=1))
    await (ann := s.buyer()).choose(mug=1)
    await ann.sign_in()
    await s.pays(await s.reserves(ann), SALE, mug=1)

    await ann.sign_out()
    ann.take_new_cart()
    await ann.choose(mug=1)
    # By default, Oscar lets no guest use the address of an account.
    assert await s.checks_out(ann) == ("sign_in_required" if isinstance(ann, OscarBuyer) else "pin_limit")


@scenario
async def a_guest_opens_an_account_and_keeps_her_limit(s: Stage) -> None:
    await s.sale("mug", 9, limits=Limits(per_pin=1))
    # As a guest, she gives the address that her account will have.
    await (ann := s.buyer()).sign_out()
    await s.pays(await s.reserves(ann, mug=1), SALE, mug=1)

    await ann.sign_in()
    ann.take_new_cart()
    await ann.choose(mug=1)
    assert await s.checks_out(ann) == "pin_limit"


@scenario
async def the_limit_counts_the_card_that_pays(s: Stage) -> None:
    await s.sale("mug", 9, limits=Limits(per_key={"card": 1}))
    for units in (1, 0, 0):
        buyer = await s.reserves(mug=1)
        assert await buyer.pay("declined") == "declined"
        assert await (await s.reserves(buyer)).pay("shared") is None
        await s.gets(buyer, units * SALE, mug=units)
    await s.pays(await s.reserves(mug=1), SALE, mug=1)


@scenario
async def two_sizes_share_a_promotion_whose_price_changes(s: Stage) -> None:
    sale, ann = await s.sale("mug", 9, sku_ids=["mug", "lamp"]), s.buyer()
    await ann.choose(mug=1, lamp=1)
    await s.qiang.merge_promotion(sale, price={"promotion_cents": 1_500})
    await s.shows("mug", 1_500)
    assert await s.checks_out(ann) == "price_changed"
    await s.pays(await s.reserves(ann), 3_000, mug=1, lamp=1)


@scenario
async def two_sizes_share_a_promotion_and_a_late_payment_finds_one_unit(s: Stage) -> None:
    sale, bob = await s.sale("mug", 2, sku_ids=["mug", "lamp"]), s.buyer()
    await bob.choose(mug=1)
    ann = await s.reserves(mug=1, lamp=1)
    await s.expire(sale)
    await s.pays(await s.reserves(bob), SALE, mug=1)
    await s.pays(ann, SALE, mug=1)


@scenario
async def two_held_lines_grow_after_their_prices_have_changed(s: Stage) -> None:
    sales = await asyncio.gather(s.sale("mug", 9), s.sale("cable", 9))
    ann = await s.reserves(mug=1, cable=1)
    for sale, sku in zip(sales, ("mug", "cable"), strict=True):
        await s.qiang.merge_promotion(sale, price={"promotion_cents": 1_500})
        await s.shows(sku, 1_500)
    await ann.choose(mug=2, cable=2)
    assert await s.checks_out(ann) == "price_changed"
    await s.pays(await s.reserves(ann), 6_000, mug=2, cable=2)


@scenario
async def a_buyer_keeps_the_last_unit_when_the_price_of_another_line_changes(s: Stage) -> None:
    _, cables = await asyncio.gather(s.sale("mug", 1), s.sale("cable", 9))
    ann = await s.reserves(mug=1)
    await ann.choose(cable=1)
    await s.qiang.merge_promotion(cables, price={"promotion_cents": 1_500})
    await s.shows("cable", 1_500)
    assert await s.checks_out(ann) == "price_changed"
    await s.pays(await s.reserves(ann), SALE + 1_500, mug=1, cable=1)


@scenario
async def a_refused_checkout_does_not_hide_the_last_unit_from_its_buyer(s: Stage) -> None:
    _, cables, lamps = await asyncio.gather(s.sale("mug", 1), s.sale("cable", 9), s.sale("lamp", 9))
    ann = await s.reserves(cable=1)
    await ann.choose(cable=2, mug=1)
    await s.qiang.merge_promotion(cables, price={"promotion_cents": 1_500})
    await s.shows("cable", 1_500)
    assert await s.checks_out(ann) == "price_changed"
    # Once the shop shows this change, it also shows what the refused checkout has reserved.
    await s.qiang.merge_promotion(lamps, price={"promotion_cents": 1_500})
    await s.shows("lamp", 1_500)
    await s.pays(await s.reserves(ann), SALE + 3_000, mug=1, cable=2)


async def mistaken_sale(s: Stage, payment_timeout_ms: int = 600_000) -> str:
    """A sale of cables that also names the watch."""
    return await s.sale("cable", 9, sku_ids=["cable", "smartwatch"], payment_timeout_ms=payment_timeout_ms)


async def remove_watch(s: Stage, sale: str) -> None:
    await s.qiang.merge_promotion(sale, sku_ids=["cable"])
    await s.shows("smartwatch", WATCH)


@scenario
async def a_removed_sku_loses_its_price_even_if_it_is_held(s: Stage) -> None:
    sale, ann = await mistaken_sale(s), await s.reserves(smartwatch=1)
    s.network.loses_polls = True
    await s.qiang.merge_promotion(sale, sku_ids=["cable"])
    assert await s.checks_out(ann) == "sku_mismatch"
    # The view still shows the watch in the sale.
    await s.reserves(ann)
    s.network.loses_polls = False
    await s.pays(ann, WATCH, smartwatch=1)


@scenario
async def a_removed_sku_leaves_the_held_price_to_the_other_sku_of_its_sale(s: Stage) -> None:
    sale, ann = await mistaken_sale(s), await s.reserves(cable=2, smartwatch=1)
    await s.qiang.merge_promotion(sale, price={"promotion_cents": 1_500})
    await remove_watch(s, sale)
    assert await s.checks_out(ann) == "sku_mismatch"
    await s.pays(await s.reserves(ann), 2 * SALE + WATCH, cable=2, smartwatch=1)


@scenario
async def a_removed_sku_loses_its_price_in_a_cart_that_holds_nothing(s: Stage) -> None:
    sale, expired = await mistaken_sale(s), await s.reserves(smartwatch=1)
    await s.expire(sale)
    await (new := s.buyer()).choose(smartwatch=1)
    await remove_watch(s, sale)
    for buyer in (expired, new):
        assert await s.checks_out(buyer) == "sku_mismatch"
        await s.pays(await s.reserves(buyer), WATCH, smartwatch=1)


@scenario
async def a_removed_sku_does_not_get_the_held_units_of_another_sku(s: Stage) -> None:
    sale, ann = await mistaken_sale(s), await s.reserves(cable=2, smartwatch=1)
    await remove_watch(s, sale)
    await ann.choose(cable=0, smartwatch=3)
    assert await s.checks_out(ann) == "sku_mismatch"
    await s.pays(await s.reserves(ann), 3 * WATCH, smartwatch=3)


@scenario
async def a_removed_sku_does_not_get_the_units_of_a_grant_whose_response_was_lost(s: Stage) -> None:
    sale, ann = await mistaken_sale(s), await s.reserves(smartwatch=3)
    await s.expire(sale)
    await remove_watch(s, sale)
    await ann.choose(smartwatch=0, cable=3)
    s.network.loses_responses = True
    assert await ann.check_out() == "unavailable"
    await s.holds(sale, 3)
    s.network.loses_responses = False
    await s.shows("cable", SALE)
    await ann.choose(cable=0, smartwatch=3)
    assert await s.checks_out(ann) == "sku_mismatch"
    await s.pays(await s.reserves(ann, smartwatch=1), WATCH, smartwatch=1)


@scenario
async def a_removed_sku_is_swapped_in_while_the_payment_page_is_open(s: Stage) -> None:
    sale, ann = await mistaken_sale(s), s.buyer()
    await ann.choose(cable=3, smartwatch=3)
    await s.reserves(ann, smartwatch=0)
    await remove_watch(s, sale)
    await ann.choose(cable=0, smartwatch=3)
    if isinstance(ann, OscarBuyer):
        # Oscar would place the order from the edited basket, whose line has the same sale and the same total.
        assert await ann.pay() == "sku_mismatch"
        await ann.choose(cable=3, smartwatch=0)
        await s.reserves(ann)
    await s.pays(ann, 3 * SALE, cable=3)


@scenario
async def a_removed_sku_is_not_reserved_again_by_a_payment_page_that_has_ended(s: Stage) -> None:
    sale, ann = await mistaken_sale(s, payment_timeout_ms=1_000), await s.reserves(smartwatch=1)
    await s.holds(sale, 0)
    await remove_watch(s, sale)
    assert await ann.pay() == "sku_mismatch"
    await s.gets(ann, 0)


@scenario
async def a_removed_sku_is_settled_if_its_payment_has_started(s: Stage) -> None:
    sale, ann = await mistaken_sale(s), await s.reserves(smartwatch=1)
    await s.expire(sale)
    await remove_watch(s, sale)
    await s.pays(ann, SALE, smartwatch=1)


@scenario
async def a_late_payment_takes_no_stock_of_the_product_for_which_its_sale_was_reopened(s: Stage) -> None:
    sale, ann = await s.sale("mug", 9), await s.reserves(mug=1)
    await s.expire(sale)
    await s.qiang.merge_promotion(sale, ends_at=datetime.now(UTC))
    await s.qiang.merge_promotion(sale, sku_ids=["speaker"], ends_at=datetime.now(UTC) + timedelta(hours=2))
    await s.shows("speaker", SALE)

    s.set_stock("speaker", 1)
    await s.pays(ann, SALE, mug=1)
    await s.pays(await s.reserves(speaker=1), SALE, speaker=1)


@scenario
@needs_named_sales
async def a_buyer_names_the_sale_of_a_cheaper_product(s: Stage) -> None:
    cables, holder = await s.sale("cable", 9), await s.reserves(cable=1)
    # The holder swaps her cable for a watch, so her order keeps its units and its total.
    await holder.choose(cable=0)
    for buyer in (s.buyer(), holder):
        await buyer.choose(smartwatch=1)
        await buyer.name_sale("smartwatch", cables, SALE)
        assert await s.checks_out(buyer) == "sku_mismatch"
        await s.pays(await s.reserves(buyer), WATCH, smartwatch=1)


@scenario
@needs_named_sales
async def a_buyer_splits_the_total_of_two_sizes_unevenly(s: Stage) -> None:
    sale, ann = await s.sale("mug", 9, sku_ids=["mug", "lamp"]), s.buyer()
    await ann.choose(mug=1, lamp=1)
    # qiang checks only the sum. She would return the mug, and keep the lamp for a cent.
    await ann.name_sale("mug", sale, 2 * SALE - 1)
    await ann.name_sale("lamp", sale, 1)
    assert await s.checks_out(ann) == "price_changed"
    await s.pays(await s.reserves(ann), 2 * SALE, mug=1, lamp=1)


@scenario
@needs_named_sales
async def a_buyer_names_a_sale_that_does_not_exist(s: Stage) -> None:
    await (ann := s.buyer()).choose(smartwatch=1)
    for sale in ("unknown", "", " ", "x" * 200):
        await ann.name_sale("smartwatch", sale, SALE)
        assert await s.checks_out(ann) == ("promotion_not_found" if sale == "unknown" else "invalid_cart"), sale
    await s.pays(await s.reserves(ann), WATCH, smartwatch=1)


@scenario
async def an_ended_sale_keeps_its_holder_and_its_late_payer(s: Stage) -> None:
    sale, late = await s.sale("mug", 9), await s.reserves(mug=1)
    await s.expire(sale)
    holder = await s.reserves(mug=2)
    await s.qiang.merge_promotion(sale, ends_at=datetime.now(UTC))
    await s.shows("mug", MUG)
    await s.pays(await s.reserves(holder, cable=1), 2 * SALE + CABLE, mug=2, cable=1)
    await s.pays(late, SALE, mug=1)


@scenario
async def a_holder_adds_a_unit_after_the_end_of_the_sale(s: Stage) -> None:
    sale, ann = await s.sale("mug", 9), await s.reserves(mug=1)
    await s.qiang.merge_promotion(sale, ends_at=datetime.now(UTC))
    await s.shows("mug", MUG)
    await ann.choose(mug=2)
    assert await s.checks_out(ann) == "ended"
    await s.pays(await s.reserves(ann), SALE, mug=1)


@scenario
async def a_holder_adds_a_unit_after_the_sale_is_stopped(s: Stage) -> None:
    sale, ann = await s.sale("mug", 9), await s.reserves(mug=1)
    await s.qiang.stop_promotion(sale)
    await ann.choose(mug=2)
    assert await s.checks_out(ann) == "stopped"
    await s.pays(await s.reserves(ann), SALE, mug=1)


@scenario
async def a_holder_adds_a_unit_at_a_rate_limit_of_zero(s: Stage) -> None:
    sale, ann = await s.sale("mug", 9), await s.reserves(mug=1)
    await s.qiang.merge_promotion(sale, rate={"window_ms": 1000, "attempts": 0})
    await s.shows("mug", MUG)
    await ann.choose(mug=2)
    assert await s.checks_out(ann) == "stopped"
    await s.pays(await s.reserves(ann), SALE, mug=1)


@scenario
async def a_line_is_reduced_to_her_held_units_and_the_remaining_ones(s: Stage) -> None:
    await s.sale("mug", 2)
    await (ann := await s.reserves(mug=1)).choose(mug=3)
    assert await s.checks_out(ann) == "sold_out"
    await s.pays(await s.reserves(ann), 2 * SALE, mug=2)


async def pool_of_mugs_and_lamps(s: Stage, units: int) -> str:
    await s.qiang.create_promotion(pool := f"pool-{uuid.uuid4().hex}", quantity=units)
    await asyncio.gather(*(s.sale(sku, 9, pools=[pool]) for sku in ("mug", "lamp")))
    return pool


@scenario
async def a_short_pool_reduces_only_the_lines_of_its_members(s: Stage) -> None:
    await asyncio.gather(pool_of_mugs_and_lamps(s, 3), s.sale("cable", 9))
    await (ann := s.buyer()).choose(mug=2, lamp=2, cable=2)
    assert await s.checks_out(ann) == "sold_out"
    await s.pays(await s.reserves(ann), 5 * SALE, mug=2, lamp=1, cable=2)


async def shares_the_last_unit(s: Stage) -> None:
    await (ann := s.buyer()).choose(mug=1, lamp=1)
    assert await s.checks_out(ann) == "sold_out"
    assert ann.messages == [
        "Desk lamp: The sale had too few units for your whole cart, so none was left for this product."
    ], ann.messages
    await s.pays(await s.reserves(ann), SALE + LAMP, mug=1, lamp=1)


@scenario
async def two_members_of_a_pool_want_its_last_unit(s: Stage) -> None:
    await pool_of_mugs_and_lamps(s, 1)
    await shares_the_last_unit(s)


@scenario
async def two_skus_of_a_sale_want_its_last_unit(s: Stage) -> None:
    await s.sale("mug", 1, sku_ids=["mug", "lamp"])
    await shares_the_last_unit(s)


@scenario
async def a_limit_names_the_products_of_its_sale_or_pool(s: Stage) -> None:
    pool, _ = await asyncio.gather(pool_of_mugs_and_lamps(s, 9), s.sale("cable", 9))
    await (ann := s.buyer()).choose(mug=1, lamp=1, cable=2)
    for code, limits in (("order_limit", {"per_order": 1}), ("missing_key", {"per_key": {"device": 1}})):
        await s.qiang.merge_promotion(pool, limits={"per_order": None, **limits})
        assert await s.checks_out(ann) == code
        sentence = order_limit_note(1) if code == "order_limit" and isinstance(ann, ShopBuyer) else REFUSALS[code]
        assert ann.messages == [f"{title}: {sentence}" for title in ("Mug", "Desk lamp")], ann.messages
    await s.pays(await s.reserves(ann, mug=0, lamp=0), 2 * SALE, cable=2)


@scenario
async def the_last_unit_is_kept_for_the_first_on_a_waiting_list(s: Stage) -> None:
    sale, ann = await s.sale("mug", 1, waiting_list=WaitingList(max=5, strict=True)), s.buyer()
    await ann.choose(mug=1)
    await s.qiang.merge_promotion(sale, add_quantity=1, expected_version=1)
    for order_id, units in ((f"{sale}-holds", 1), (f"{sale}-waits", 2)):
        await s.qiang.grab_or_wait(order_id=order_id, pin=order_id, ip="192.0.2.1", channel="web", items={sale: units})
    await s.shows("mug", MUG)
    assert await s.checks_out(ann) == "sold_out"
    await s.pays(await s.reserves(ann), MUG, mug=1)
    await s.qiang.call_off_promotion(sale, refund=False)


@scenario
async def a_short_pool_leaves_her_the_units_of_a_line_that_she_has_removed(s: Stage) -> None:
    await pool_of_mugs_and_lamps(s, 3)
    await (ann := await s.reserves(mug=2)).choose(mug=0, lamp=4)
    assert await s.checks_out(ann) == "sold_out"
    await s.pays(await s.reserves(ann), 3 * SALE, lamp=3)


@scenario
async def a_holder_adds_a_unit_after_the_pool_is_stopped(s: Stage) -> None:
    pool, ann = await pool_of_mugs_and_lamps(s, 9), await s.reserves(mug=1, lamp=1)
    await s.qiang.stop_promotion(pool)
    await ann.choose(mug=2)
    assert await s.checks_out(ann) == "stopped"
    await s.pays(await s.reserves(ann), 2 * SALE, mug=1, lamp=1)


@scenario
async def a_cart_keeps_its_sale_before_the_view_has_loaded(s: Stage) -> None:
    sale, ann = await s.sale("mug", 9), await s.reserves(mug=1)
    await s.expire(sale)
    # The new process knows of no sale, and needs none to check out.
    s.network.loses_polls = True
    await s.kill_shop()
    await s.start_shop()
    await s.reserves(ann)
    s.network.loses_polls = False
    await s.pays(ann, SALE, mug=1)


@scenario
async def ordinary_goods_sell_before_the_view_has_loaded(s: Stage) -> None:
    await s.sale("mug", 9)
    s.network.cut()
    await s.kill_shop()
    await s.start_shop()

    # The new process knows of no sale, so the mug has its usual price too.
    ann = await s.reserves(mug=1, cable=1)
    assert await ann.pay() is None
    await s.gets(ann, MUG + CABLE, mug=1, cable=1)

    s.network.is_down = False
    await s.shows("mug", SALE)


async def hold_instead(s: Stage, sale: str, units: int, cents: int | None = None) -> None:
    """Stands in for a later checkout of the sale's only order, which the open payment page does not know of.

    With `cents`, the sale gets that price first.
    """
    order = await s.qiang.get_order(await s.order_id(sale))
    if cents:
        await s.qiang.merge_promotion(sale, price={"promotion_cents": cents})

    # Held units keep their price, so the order releases them first.
    for items in ({}, {sale: units}):
        grant = await s.qiang.reserve(
            order_id=order.order_id, pin=str(order.pin), ip=str(order.ip), channel="web", items=items
        )
        assert grant.granted, grant


@scenario
async def an_unsold_line_is_refunded_with_its_total(s: Stage) -> None:
    sale, ann = await s.sale("mug", 9), await s.reserves(mug=3, cable=1)
    # The unsold line has one unit, but its total is 1,400.
    await hold_instead(s, sale, 2, cents=800)
    await s.pays(ann, 1_600 + CABLE, mug=2, cable=1)
    await ann.get_refund("mug")
    await s.gets(ann, CABLE, cable=1)


@scenario
async def a_buyer_pays_for_two_units_and_holds_a_dearer_one(s: Stage) -> None:
    sale, ann = await s.sale("mug", 9), await s.reserves(mug=2, cable=1)
    # The unsold line has one unit, but its total is only 900.
    await hold_instead(s, sale, 1, cents=1_100)
    await s.pays(ann, 1_100 + CABLE, mug=1, cable=1)
    await ann.get_refund("mug")
    await s.gets(ann, CABLE, cable=1)


@scenario
async def an_unsold_line_without_a_total_is_refunded_at_the_charged_price(s: Stage) -> None:
    sale = await s.sale("sneakers", 9, is_shown=False, price=None)
    await s.shows_buy_button("sneakers")
    ann = await s.reserves(sneakers=3)
    await hold_instead(s, sale, 1)
    await s.pays(ann, SNEAKERS, sneakers=1)


@scenario
async def an_unsold_line_without_units_is_refunded_as_an_overpayment(s: Stage) -> None:
    sale, ann = await s.sale("mug", 9), await s.reserves(mug=2)
    await hold_instead(s, sale, 2, cents=800)
    async with s.dies_after_the_next_refund():
        assert await ann.pay() is None
    await s.gets(ann, 1_600, mug=2)
    if isinstance(ann, OscarBuyer):
        # The crash may have cost her the page with her order's number.
        [number] = [row[1] for row in s.query(ann.ORDERS) if row[0] == ann.name]
        ann.note_order(number)

    # The return refunds only the rest.
    await ann.get_refund("mug")
    await s.gets(ann, 0)


@scenario
async def two_workers_refund_an_overpayment_once(s: Stage) -> None:
    sale, ann = await s.sale("mug", 9), await s.reserves(mug=2)
    await hold_instead(s, sale, 2, cents=800)
    # The example shop is one process.
    async with s.second_shop() if isinstance(ann, OscarBuyer) else contextlib.nullcontext():
        s.network.loses_settles = True
        assert await ann.pay() is None
        # Both workers read the job meanwhile, and keep retrying its settle.
        await asyncio.sleep(1)
        s.network.loses_settles = False
        await s.gets(ann, 1_600, mug=2)

        # The slower worker may still be waiting for its retry.
        await asyncio.sleep(2)
        await ann.get_refund("mug")
        await s.gets(ann, 0)


@scenario
@needs_coupons
async def an_unsold_line_is_refunded_less_its_coupon(s: Stage) -> None:
    sale, ann = await s.sale("mug", 9), s.buyer()
    for statement in ann.CREATE_COUPON:
        s.query(statement)
    await ann.choose(mug=3)
    await ann.use_coupon()
    await s.reserves(ann)

    # She pays three quarters of 3,000, and gets back three quarters of the unsold 1,400.
    await hold_instead(s, sale, 2, cents=800)
    await s.pays(ann, 1_200, mug=2)
    await ann.get_refund("mug")
    await s.gets(ann, 0)


@scenario
@needs_coupons
async def a_coupon_is_used_up_after_the_grant(s: Stage) -> None:
    await s.sale("mug", 9)
    ann, bob = await choosers(s, 2, mug=1)
    for statement in (*ann.CREATE_COUPON, *ann.LIMIT_COUPON):
        s.query(statement)
    for buyer in (ann, bob):
        await buyer.use_coupon()
        await s.reserves(buyer)
    await s.pays(bob, SALE * 3 // 4, mug=1)

    assert await ann.pay() is not None
    await s.gets(ann, 0)
    await s.pays(await s.reserves(ann), SALE, mug=1)


async def gets_no_sneakers(s: Stage, buyer: Buyer) -> None:
    """She insists, because a shop could fall back to the usual price after a refusal."""
    await buyer.choose(sneakers=1)
    for _ in range(3):
        assert await buyer.check_out() is not None
    await s.gets(buyer, 0)


async def sell_a_release(s: Stage, price: Price | None) -> None:
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    sale = await s.sale("sneakers", 2, is_shown=False, price=price, limits=Limits(per_pin=1), starts_at=tomorrow)
    await gets_no_sneakers(s, s.buyer())
    await s.qiang.merge_promotion(sale, starts_at=None)
    await s.shows_buy_button("sneakers")
    await (ann := s.buyer()).choose(sneakers=2)
    assert [await s.checks_out(ann), await s.checks_out(ann)] == ["pin_limit"] * 2
    await s.pays(await s.reserves(ann, sneakers=1), SNEAKERS, sneakers=1)
    ann.take_new_cart()
    await ann.choose(sneakers=1)
    assert [await s.checks_out(ann), await s.checks_out(ann)] == ["pin_limit"] * 2
    await (cai := s.buyer()).choose(sneakers=1)
    await s.pays(await s.reserves(sneakers=1), SNEAKERS, sneakers=1)
    await s.shows_buy_button("sneakers", False)
    for buyer in (cai, s.buyer()):
        await gets_no_sneakers(s, buyer)


@scenario
async def a_release_at_the_list_price_keeps_its_start_its_limit_and_its_stock(s: Stage) -> None:
    await sell_a_release(s, Price(original_cents=SNEAKERS, promotion_cents=SNEAKERS, currency=CURRENCY))


@scenario
async def a_release_without_a_price_keeps_its_start_its_limit_and_its_stock(s: Stage) -> None:
    await sell_a_release(s, None)


@scenario
async def a_release_is_not_sold_while_qiang_is_down(s: Stage) -> None:
    await s.sale("sneakers", 5)
    await (ann := s.buyer()).choose(sneakers=1)
    s.network.cut()
    assert await ann.check_out() == "unavailable"
    # The new process knows of no sale at all.
    await s.kill_shop()
    await s.start_shop()
    assert not await s.visitor.has_buy_button("sneakers")
    await gets_no_sneakers(s, s.buyer())
    s.network.is_down = False
    await s.shows("sneakers", SALE)
    await s.pays(await s.reserves(ann), SALE, sneakers=1)


@scenario
async def the_catalogue_has_fallen_below_the_price_of_the_sale(s: Stage) -> None:
    price = Price(original_cents=MUG + 1_500, promotion_cents=MUG + 500, currency=CURRENCY)
    sale = await s.sale("mug", 5, is_shown=False, price=price, limits=Limits(per_pin=1))
    # Once the shop shows this sale, it has also read the earlier one.
    cables = await s.sale("cable", 5)
    await s.pays(await s.reserves(mug=2), 2 * MUG, mug=2)
    # At equal prices, the sale and its limit apply.
    await s.qiang.merge_promotion(sale, price={"promotion_cents": MUG})
    await s.qiang.merge_promotion(cables, price={"promotion_cents": 1_500})
    await s.shows("cable", 1_500)
    await (bob := s.buyer()).choose(mug=2)
    assert await s.checks_out(bob) == "pin_limit"


async def sleep_until(time: datetime) -> None:
    await asyncio.sleep((time - datetime.now(UTC)).total_seconds())


@scenario
async def a_buyer_pays_just_before_her_deadline_and_the_job_runs_after_it(s: Stage) -> None:
    sale, ann = await s.sale("mug", 1, payment_timeout_ms=MARGIN_MS + 3_000), await s.reserves(mug=1)
    assert ann.deadline
    await sleep_until(ann.deadline - timedelta(seconds=2))
    s.network.loses_settles = True
    assert await ann.pay() is None
    # qiang releases an order's units within a second of its `pay_by`.
    await sleep_until(ann.deadline + timedelta(seconds=1.5))
    rival = await s.qiang.reserve(order_id=f"{sale}-rival", pin="rival", ip="192.0.2.1", channel="web", items={sale: 1})
    assert rival.code == "sold_out", rival
    s.network.loses_settles = False
    await s.gets(ann, SALE, mug=1)


@scenario
async def a_buyer_whose_payment_page_has_ended_gets_more_time_once(s: Stage) -> None:
    sale, ann = await s.sale("mug", 1, payment_timeout_ms=MARGIN_MS), await s.reserves(mug=1)
    order_id = await s.order_id(sale)
    await s.reserves(ann)
    pay_by = (await s.qiang.get_order(order_id)).pay_by
    assert ann.deadline and pay_by
    # qiang stores milliseconds.
    assert datetime.now(UTC) < ann.deadline <= pay_by - SETTLE_MARGIN + timedelta(milliseconds=1)
    await s.reserves(ann)
    assert (await s.qiang.get_order(order_id)).pay_by == pay_by
    await s.pays(ann, SALE, mug=1)


@scenario
async def a_cart_has_more_sale_lines_than_an_order_can_hold(s: Stage) -> None:
    # Each line counts five times: for its sale, and for four pools. Seven lines exceed the limit of 32.
    ann = s.buyer()
    for sku in PRODUCTS:
        pools = [f"{ann.name}-{sku}-{number}" for number in range(4)]
        await asyncio.gather(*(s.qiang.create_promotion(pool, quantity=9) for pool in pools))
        await s.sale(sku, 9, pools=pools)
    await ann.choose(**dict.fromkeys(PRODUCTS, 1))
    assert await s.checks_out(ann) == "cart_too_large"
    await s.reserves(ann, mug=0)
    await ann.cancel()
    await s.gets(ann, 0)


# The scenarios with a short stock use the earbuds, of which no other scenario leaves an unpaid order behind.


async def choosers(s: Stage, count: int, **units: int) -> list[Buyer]:
    buyers = [s.buyer() for _ in range(count)]
    for buyer in buyers:
        await buyer.choose(**units)
    return buyers


@scenario
async def two_sizes_share_a_promotion_and_ten_buyers_want_the_one_with_two_units(s: Stage) -> None:
    sale = await s.sale("earbuds", 10, sku_ids=["earbuds", "speaker"])
    s.set_stock("earbuds", 2)
    for number, buyer in enumerate(await choosers(s, 10, earbuds=1)):
        if number < 2:
            await s.pays(await s.reserves(buyer), SALE, earbuds=1)
        else:
            assert await s.checks_out(buyer) == "out_of_stock"
    assert (await s.qiang.get_promotion(sale)).granted == 2
    await s.pays(await s.reserves(speaker=8), 8 * SALE, speaker=8)


@scenario
async def five_units_are_on_sale_and_three_are_in_the_warehouse(s: Stage) -> None:
    sale = await s.sale("earbuds", 5)
    s.set_stock("earbuds", 3)
    buyers = await choosers(s, 5, earbuds=1)
    refusals = await asyncio.gather(*(s.checks_out(buyer) for buyer in buyers))
    assert refusals.count(None) == 3 and set(refusals) <= {None, "out_of_stock", "stock_taken"}, refusals
    for buyer, refusal in zip(buyers, refusals, strict=True):
        if not refusal:
            await s.pays(buyer, SALE, earbuds=1)
    promotion = await s.qiang.get_promotion(sale)
    assert (promotion.confirmed, promotion.quantity) == (3, 5), promotion
    # After a timeout, a refused buyer may still hold a unit.
    await s.qiang.call_off_promotion(sale)


@scenario
async def the_stock_is_taken_between_the_check_and_the_deduction(s: Stage) -> None:
    sale, _ = await asyncio.gather(s.sale("earbuds", 1, limits=Limits(per_pin=1)), s.sale("cable", 1))
    await (ann := s.buyer()).choose(earbuds=1, cable=1)

    async def take_stock() -> None:
        s.set_stock("earbuds", 0)

    async def is_refused() -> None:
        s.set_stock("earbuds", 1)
        s.network.after_next_grant = take_stock
        assert (refusal := await ann.check_out()) == "stock_taken", refusal

    await eventually(is_refused)
    await s.holds(sale, 0)
    s.set_stock("earbuds", 1)
    for sku in ("earbuds", "cable"):
        await s.shows(sku, SALE)
    await ann.see_new_prices()
    await s.pays(await s.reserves(ann), 2 * SALE, earbuds=1, cable=1)


@scenario
async def a_buyer_pays_for_the_last_real_unit_while_her_other_tab_checks_out(s: Stage) -> None:
    await s.sale("earbuds", 2)
    s.set_stock("earbuds", 1)
    ann, has_paid = await s.reserves(earbuds=1), asyncio.Event()
    last_cart = "SELECT reserved, id FROM store_cart ORDER BY id DESC LIMIT 1"
    preview = s.query(last_cart)[0] if isinstance(ann, OscarBuyer) else None

    async def pay() -> None:
        if preview:
            # Her payment has read the cart just before the other tab withdrew its preview.
            s.query("UPDATE store_cart SET reserved = ? WHERE id = ?", *preview)
        assert await ann.pay() is None
        has_paid.set()

    s.network.loses_settles, s.network.after_next_grant = True, pay
    # On a busy machine, the payment can outlast the other tab's timeout.
    assert (refusal := await ann.check_out()) in ("order_confirmed", "unavailable"), refusal
    await asyncio.wait_for(has_paid.wait(), WITHIN_S)
    s.network.loses_settles = False
    await s.gets(ann, SALE, earbuds=1)
    assert s.free_stock("earbuds") == 0


@scenario
async def a_stalled_payment_arrives_after_the_checkout_of_a_larger_cart(s: Stage) -> None:
    await s.sale("mug", 1)
    ann = await s.reserves(mug=1)
    first_total = ann.shown_total
    await s.reserves(ann, cable=1)
    second_total = ann.shown_total

    for pay in (ann.pay, ann.pay_on_delivery):
        ann.shown_total = first_total
        assert await pay() in ("total_changed", "shown_again")
    await s.gets(ann, 0)

    ann.shown_total = second_total
    await s.pays(ann, SALE + CABLE, mug=1, cable=1)


@scenario
async def a_buyer_wants_two_units_and_the_warehouse_has_one(s: Stage) -> None:
    sale, ann = await s.sale("earbuds", 2), s.buyer()
    await ann.choose(earbuds=2)
    s.set_stock("earbuds", 1)
    assert await s.checks_out(ann) == "out_of_stock"
    await s.reserves(ann, earbuds=1)
    # The warehouse is empty now, because she herself has its last unit.
    await s.has_free_stock("earbuds", 0)
    await s.pays(await s.reserves(ann, cable=1), SALE + CABLE, earbuds=1, cable=1)
    assert (await s.qiang.get_promotion(sale)).remaining == 1


@scenario
async def support_cancels_the_order_of_a_bot_that_has_the_last_real_unit(s: Stage) -> None:
    sale = await s.sale("earbuds", 1, payment_timeout_ms=10_000)
    s.set_stock("earbuds", 1)
    bot, ann = await choosers(s, 2, earbuds=1)
    await s.reserves(bot)
    assert await s.qiang.cancel(await s.order_id(sale), reason="user")
    await s.qiang.merge_promotion(sale, payment_timeout_ms=600_000)

    # She is refused until the shop gives the bot's stock back, and that takes no unit off the sale.
    async def is_granted() -> None:
        assert (refusal := await ann.check_out()) is None, refusal

    await eventually(is_granted)
    await s.pays(ann, SALE, earbuds=1)


@scenario
async def a_wrong_price_is_corrected_while_a_buyer_has_the_last_real_unit(s: Stage) -> None:
    sale = await s.sale("earbuds", 1)
    s.set_stock("earbuds", 1)
    ann = await s.reserves(earbuds=1)
    await s.qiang.merge_promotion(sale, price={"promotion_cents": 1_500})
    await s.qiang.call_off_promotion(sale)
    await s.qiang.merge_promotion(sale, ends_at=datetime.now(UTC) + timedelta(hours=2))
    await s.shows("earbuds", 1_500)
    assert await s.checks_out(ann) == "order_returned"
    await s.pays(await s.reserves(ann), 1_500, earbuds=1)


@scenario
async def the_real_stock_stays_deducted_after_the_payment_page_has_ended(s: Stage) -> None:
    s.set_stock("earbuds", 1)
    await (bob := s.buyer()).choose(earbuds=1)
    await s.sale("earbuds", 1, payment_timeout_ms=MARGIN_MS)
    ann = await s.reserves(earbuds=1)
    assert ann.deadline
    await sleep_until(ann.deadline + timedelta(seconds=1))
    await s.shows("earbuds", EARBUDS)
    assert await s.checks_out(bob) == "out_of_stock"
    await s.pays(ann, SALE, earbuds=1)


@scenario
@needs_notices
async def payment_notices_arrive_after_the_real_stock_has_returned(s: Stage) -> None:
    timeout_ms = MARGIN_MS + 3_000
    sale, _ = await asyncio.gather(*(s.sale(sku, 9, payment_timeout_ms=timeout_ms) for sku in ("earbuds", "mug")))
    s.set_stock("earbuds", 3)
    ann, bob, cai = await s.reserves(earbuds=1), await s.reserves(earbuds=1, mug=1), await s.reserves(earbuds=1)
    assert isinstance(ann, ShopBuyer) and isinstance(bob, ShopBuyer) and isinstance(cai, ShopBuyer)
    for buyer in (ann, bob, cai):
        await buyer.pay_without_notice()
    await s.has_free_stock("earbuds", 3)
    await s.holds(sale, 0)
    # qiang could still sell to all three, but the warehouse has only one unit left.
    s.set_stock("earbuds", 1)
    async with s.dies_after_the_next_refund():
        for _ in range(2):
            await ann.deliver_notice()
        # Orders are settled concurrently, so an earlier notice of Bob's could win that unit.
        await s.has_free_stock("earbuds", 0)
        await bob.deliver_notice()
    for buyer in (bob, cai):
        await buyer.deliver_notice()
    s.expect(ann, SALE, earbuds=1)
    s.expect(bob, SALE, mug=1)
    await s.gets(cai, 0)


async def give_stock_back(s: Stage, buyer: ShopBuyer) -> None:
    """Stands in for the last second before her `pay_by`. qiang still holds her units, as it does after an outage."""
    s.query("UPDATE orders SET stock_until = ? WHERE buyer = ?", datetime.now(UTC).isoformat(), buyer.name)
    await s.has_free_stock("earbuds", 1)


@scenario
async def a_late_buyer_pays_just_before_the_buyer_who_holds_the_last_unit(s: Stage) -> None:
    sale = await s.sale("earbuds", 1, payment_timeout_ms=1_000)
    s.set_stock("earbuds", 1)
    ann, bob = await choosers(s, 2, earbuds=1)
    await s.reserves(ann)
    await s.holds(sale, 0)
    await s.has_free_stock("earbuds", 1)
    await s.qiang.merge_promotion(sale, payment_timeout_ms=600_000)
    await s.reserves(bob)

    assert await ann.pay() is not None
    await s.pays(bob, SALE, earbuds=1)


@scenario
@needs_notices
async def a_late_notice_arrives_just_before_that_of_the_buyer_who_holds_the_last_unit(s: Stage) -> None:
    for has_stock_returned in (False, True):
        sale = await s.sale("earbuds", 1)
        s.set_stock("earbuds", 1)
        ann, bob = await choosers(s, 2, earbuds=1)
        assert isinstance(ann, ShopBuyer) and isinstance(bob, ShopBuyer)
        await s.reserves(ann)
        await ann.pay_without_notice()
        await give_stock_back(s, ann)
        await s.expire(sale)

        await s.reserves(bob)
        await bob.pay_without_notice()
        if has_stock_returned:
            await give_stock_back(s, bob)

        s.network.loses_settles = True
        for buyer in (ann, bob):
            await buyer.deliver_notice()
        s.network.loses_settles = False
        await s.gets(bob, SALE, earbuds=1)
        await s.end_scenario()


@scenario
@needs_notices
async def the_stock_of_a_late_notice_is_sold_while_its_settle_is_queued(s: Stage) -> None:
    s.set_stock("earbuds", 1)
    await (bob := s.buyer()).choose(earbuds=1)
    await s.sale("earbuds", 2, sku_ids=["earbuds", "mug"])
    ann = await s.reserves(earbuds=1, mug=1)
    assert isinstance(ann, ShopBuyer)
    await ann.pay_without_notice()
    await give_stock_back(s, ann)

    s.network.loses_settles = True
    await ann.deliver_notice()
    assert await (await s.reserves(bob)).pay() is None
    s.network.loses_settles = False
    s.expect(bob, EARBUDS, earbuds=1)
    await s.gets(ann, SALE, mug=1)


@scenario
@needs_notices
async def a_late_notice_without_any_stock_releases_its_hold(s: Stage) -> None:
    sale = await s.sale("earbuds", 1)
    s.set_stock("earbuds", 1)
    ann = await s.reserves(earbuds=1)
    assert isinstance(ann, ShopBuyer)
    await ann.pay_without_notice()
    await give_stock_back(s, ann)
    s.set_stock("earbuds", 0)

    await ann.deliver_notice()
    await s.holds(sale, 0)
    await s.gets(ann, 0)


@scenario
@needs_notices
async def a_late_notice_refunds_a_whole_line_that_lacks_a_unit_at_any_price(s: Stage) -> None:
    s.set_stock("earbuds", 4)
    at_usual_price = await s.reserves(earbuds=2)
    sale, at_sale_price = await s.sale("earbuds", 2), await s.reserves(earbuds=2)
    assert isinstance(at_usual_price, ShopBuyer) and isinstance(at_sale_price, ShopBuyer)
    for buyer in (at_usual_price, at_sale_price):
        await buyer.pay_without_notice()
        s.query("UPDATE orders SET stock_until = ? WHERE buyer = ?", datetime.now(UTC).isoformat(), buyer.name)
    await s.has_free_stock("earbuds", 4)
    await s.expire(sale)
    s.set_stock("earbuds", 1)
    for buyer in (at_usual_price, at_sale_price):
        await buyer.deliver_notice()
    await s.is_idle()
    await s.gets(at_sale_price, 0)
    assert s.free_stock("earbuds") == 1


@scenario
async def an_order_is_paid_on_delivery_and_its_parcel_is_refused(s: Stage) -> None:
    mugs, lamps = await asyncio.gather(s.sale("mug", 1, limits=Limits(per_key={"card": 1})), s.sale("lamp", 1))
    ann = await s.reserves(mug=1, lamp=1)
    await s.qiang.call_off_promotion(lamps)
    assert await ann.pay_on_delivery() is None
    # qiang has sold the mug, so it cannot expire. The courier collects nothing for the lamp.
    await s.gets(ann, SALE, mug=1)
    await ann.get_refund("mug")
    await s.gets(ann, 0)
    assert (await s.qiang.get_promotion(mugs)).remaining == 1


@scenario
async def the_limit_per_address_counts_buyers_and_not_the_proxy(s: Stage) -> None:
    await s.sale("mug", 9, limits=Limits(per_ip=1))
    ann, bob, cai = await choosers(s, 3, mug=1)
    for buyer, address in ((ann, "203.0.113.9"), (bob, "198.51.100.7")):
        buyer.comes_from(address)
        await s.pays(await s.reserves(buyer), SALE, mug=1)
    # Cai sends a header of his own, and the proxy appends the address that he shares with Ann.
    cai.comes_from("192.0.2.4, 203.0.113.9")
    assert await s.checks_out(cai) == "ip_limit"


@scenario
async def a_shop_is_started_with_an_old_database(s: Stage) -> None:
    error = await s.start_with_old_database()
    assert "Start with a new --database" in error and "Traceback" not in error, error


async def a_buyer_whose_payment_page_has_ended_keeps_her_pay_by(s: Stage) -> None:
    sale, ann = await s.sale("mug", 1, payment_timeout_ms=MARGIN_MS), await s.reserves(mug=1)
    order_id = await s.order_id(sale)
    pay_by = (await s.qiang.get_order(order_id)).pay_by
    await s.reserves(ann)
    assert (await s.qiang.get_order(order_id)).pay_by == pay_by
    assert ann.deadline and ann.deadline > datetime.now(UTC)
    await s.expire(sale)
    await s.pays(ann, SALE, mug=1)


async def purges(s: Stage, order_id: str) -> None:
    async def check() -> None:
        try:
            order = await s.qiang.get_order(order_id)
        except ApiError as error:
            assert error.code == "order_not_found", error
        else:
            raise AssertionError(order)

    await eventually(check, DELETES_WITHIN_S)


async def goods_come_back_after_the_purge(s: Stage) -> None:
    """Meanwhile, another buyer's payment waits in the queue until qiang no longer knows her order."""
    anns, bobs = await asyncio.gather(s.sale("mug", 1), s.sale("lamp", 1))
    await s.pays(ann := await s.reserves(mug=1, cable=1), SALE + CABLE, mug=1, cable=1)
    bob = await s.reserves(lamp=1)
    orders = [await s.order_id(sale) for sale in (anns, bobs)]
    s.network.cut()
    assert await bob.pay() is None
    assert await s.qiang.cancel(orders[1], reason="user")
    for sale in (anns, bobs):
        await s.qiang.delete_promotion(sale)
    await asyncio.gather(*(purges(s, order_id) for order_id in orders))
    s.network.is_down = False
    await s.alerts(orders[1], "order_not_found")
    s.expect(bob, SALE)
    await s.has_money_right()
    for sku in ("mug", "cable"):
        await ann.get_refund(sku)
    s.expect(ann, 0)
    await s.has_money_right()
    await s.is_idle(but=1)


@needs_feed
async def the_shop_restarts_after_its_place_in_the_feed_was_deleted(s: Stage) -> None:
    sale = await s.sale("mug", 2)
    await s.pays(ann := await s.reserves(mug=2), 2 * SALE, mug=2)
    feed = s.qiang.changes(after=FeedPosition("now"), follow=False)
    assert not [change async for change in feed]
    # No change has matched the shop's filter so far.
    await s.has_read(feed.position.cursor)
    await s.kill_shop()
    assert await s.qiang.change_order(await s.order_id(sale), items={sale: 1}, refund=True)

    async def is_deleted() -> None:
        try:
            left = [change async for change in s.qiang.changes(after=feed.position, follow=False)]
        except ApiError as error:
            assert error.code == "flows_forgotten", error
        else:
            raise AssertionError(left)

    await eventually(is_deleted, DELETES_WITHIN_S)
    await s.start_shop()
    await s.gets(ann, SALE, mug=1)


# Each of these has its own shop and its own node, on which a minute stands for this setting's weeks.
RETENTION_SCENARIOS: dict[Scenario, str] = {
    goods_come_back_after_the_purge: "order_retention_ms",
    the_shop_restarts_after_its_place_in_the_feed_was_deleted: "flow_retention_ms",
}

# In these, the shop has only the `shop.token` and the CA of `qiang init`. They make every call of checkout-cart.md.
SHOP_TOKEN_SCENARIOS: list[Scenario] = [
    a_buyer_whose_payment_page_has_ended_keeps_her_pay_by,
    the_stock_is_taken_between_the_check_and_the_deduction,
    the_cart_is_edited,
    a_removed_sku_loses_its_price_even_if_it_is_held,
    a_short_pool_reduces_only_the_lines_of_its_members,
]

QUICK_SCENARIOS: list[Scenario] = [
    the_cart_is_edited,
    the_shop_refunds_the_only_sale_line_of_a_mixed_order,
    support_refunds_in_qiang,
    an_unknown_payment_of_another_site_is_not_refunded,
    a_late_payment_finds_its_units,
    one_of_two_sales_is_called_off,
    a_removed_sku_does_not_get_the_held_units_of_another_sku,
    an_unsold_line_is_refunded_with_its_total,
    sales_for_the_app_and_in_other_currencies_are_skipped,
    a_product_with_a_pending_draw_sells_at_its_usual_price,
    a_release_at_the_list_price_keeps_its_start_its_limit_and_its_stock,
    the_catalogue_has_fallen_below_the_price_of_the_sale,
    a_buyer_pays_just_before_her_deadline_and_the_job_runs_after_it,
    two_sizes_share_a_promotion_and_ten_buyers_want_the_one_with_two_units,
    the_real_stock_stays_deducted_after_the_payment_page_has_ended,
    an_order_is_paid_on_delivery_and_its_parcel_is_refused,
    the_limit_per_address_counts_buyers_and_not_the_proxy,
    a_buyer_pays_for_the_last_real_unit_while_her_other_tab_checks_out,
    a_stalled_payment_arrives_after_the_checkout_of_a_larger_cart,
    a_shop_is_started_with_an_old_database,
]
