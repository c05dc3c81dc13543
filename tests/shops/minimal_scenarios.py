"""The scenarios of `examples/minimal/minimal_shop.py`: its own, and those of the other shops that apply to it."""

from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta

from qiang import Limits, Price

import scenarios
from minimal_shop import SETTLE_MARGIN, TIME_TO_PAY_MIN, TIMEOUT_S
from minimal_site import CRASHES
from minimal_stage import MinimalBuyer, MinimalStage
from scenarios import CABLE, MUG, SNEAKERS
from shop.catalogue import CURRENCY
from stage import SALE, WITHIN_S

Scenario = Callable[[MinimalStage], Awaitable[None]]

# The other scenarios need what this shop lacks: several SKUs in a sale, the real stock, the change feed, a cart in the
# browser, or a section of checkout-refunds.md.
SCENARIOS: list[Scenario] = [
    scenarios.the_usual_price_returns_after_the_sell_out,
    scenarios.twenty_buyers_compete_for_five_units,
    scenarios.a_declined_card_is_followed_by_a_good_one,
    scenarios.the_cart_is_edited,
    scenarios.an_order_expires,
    scenarios.an_order_is_cancelled,
    scenarios.the_shop_refunds_one_of_two_sale_lines,
    scenarios.the_shop_refunds_the_only_sale_line_of_a_mixed_order,
    scenarios.a_late_payment_finds_its_units,
    scenarios.a_late_payment_finds_the_sale_sold_out,
    scenarios.one_of_two_sales_is_called_off,
    scenarios.a_buyer_returns_after_support_has_cancelled_her_order,
    scenarios.sales_for_the_app_and_in_other_currencies_are_skipped,
    scenarios.a_buyer_goes_back_to_the_cart_with_the_last_unit,
    scenarios.the_shop_dies_after_reserving_a_limited_unit_and_a_last_one,
    scenarios.a_payment_arrives_while_qiang_is_down,
    scenarios.twelve_buyers_check_out_while_qiang_is_down,
    scenarios.the_shop_starts_and_refunds_while_qiang_is_down,
    scenarios.a_page_is_still_open_after_the_expiry_and_the_unit_is_free,
    scenarios.a_bank_transfer_arrives_after_the_usual_deadline,
    scenarios.the_limit_counts_the_card_that_pays,
    scenarios.a_buyer_keeps_the_last_unit_when_the_price_of_another_line_changes,
    scenarios.an_ended_sale_keeps_its_holder_and_its_late_payer,
    scenarios.the_shop_dies_between_a_refund_and_its_commit,
    scenarios.a_cart_keeps_its_sale_before_the_view_has_loaded,
    scenarios.ordinary_goods_sell_before_the_view_has_loaded,
    scenarios.an_unsold_line_is_refunded_with_its_total,
    scenarios.an_unsold_line_without_a_total_is_refunded_at_the_charged_price,
    scenarios.an_unsold_line_without_units_is_refunded_as_an_overpayment,
    scenarios.a_release_at_the_list_price_keeps_its_start_its_limit_and_its_stock,
    scenarios.a_release_without_a_price_keeps_its_start_its_limit_and_its_stock,
    scenarios.a_release_is_not_sold_while_qiang_is_down,
    scenarios.the_catalogue_has_fallen_below_the_price_of_the_sale,
    scenarios.a_holder_adds_a_unit_after_the_end_of_the_sale,
    scenarios.a_holder_adds_a_unit_after_the_sale_is_stopped,
    scenarios.a_buyer_pays_for_two_units_and_holds_a_dearer_one,
]
QUICK_SCENARIOS: list[Scenario] = []


def scenario(function: Scenario) -> Scenario:
    SCENARIOS.append(function)
    return function


def quick(function: Scenario) -> Scenario:
    QUICK_SCENARIOS.append(function)
    return function


async def holder(s: MinimalStage, **units: int) -> MinimalBuyer:
    await s.reserves(buyer := s.buyer(), **units)
    return buyer


def reasons(s: MinimalStage, buyer: MinimalBuyer) -> list[str]:
    return [it for (it,) in s.query("SELECT reason FROM refunds WHERE payment_id = ?", buyer.page["payment_id"])]


# The end of a sale.


@scenario
@quick
async def staff_reopen_a_sale_whose_unsold_units_have_gone_back(s: MinimalStage) -> None:
    before, sale, bob = s.free_stock("mug"), await s.sale("mug", 4), s.buyer()
    await bob.choose(mug=1)
    await s.pays(await s.reserves(mug=1), SALE, mug=1)
    await s.end(sale)
    assert await s.try_to_close(sale, with_shop_token=True) == "forbidden"
    await s.closes(sale)
    assert s.free_stock("mug") == before - 1

    await s.qiang.merge_promotion(sale, ends_at=datetime.now(UTC) + timedelta(hours=1))
    assert await s.checks_out(bob) == "sold_out"
    await s.pays(await s.reserves(bob), MUG, mug=1)


@scenario
@quick
async def buyers_return_units_before_and_after_the_closing(s: MinimalStage) -> None:
    before, sale = s.free_stock("mug"), await s.sale("mug", 4)
    await s.pays(ann := await s.reserves(mug=1), SALE, mug=1)
    await s.pays(bob := await s.reserves(mug=2), 2 * SALE, mug=2)
    await ann.get_refund("mug")
    assert (s.set_aside(sale), s.free_stock("mug")) == (2, before - 4)

    await s.end(sale)
    await s.closes(sale)
    for _ in range(2):
        await bob.get_refund("mug")
    s.expect(ann, 0)
    await s.gets(bob, 0)
    assert (s.free_stock("mug"), (await s.qiang.get_promotion(sale)).remaining) == (before, 0)


@scenario
@quick
async def staff_add_units_in_qiang_only(s: MinimalStage) -> None:
    sale = await s.sale("mug", 4)
    await s.qiang.merge_promotion(sale, add_quantity=1)
    ann, bob = await holder(s, mug=4), s.buyer()
    await s.reserves(bob, mug=1, cable=1)
    await s.pays(ann, 4 * SALE, mug=4)
    await s.pays(bob, CABLE, cable=1)
    assert reasons(s, bob) == ["out_of_stock"]
    await s.holds(sale, 0)


@scenario
async def nobody_is_charged_for_units_that_only_qiang_has(s: MinimalStage) -> None:
    sale, ann, bob = await s.sale("mug", 2), s.buyer(), s.buyer()
    await s.qiang.merge_promotion(sale, add_quantity=5)
    await ann.choose(mug=3)
    await bob.choose(mug=1)
    assert await s.checks_out(ann) == "sold_out"
    await s.pays(await s.reserves(ann), 2 * SALE, mug=2)

    assert await s.checks_out(bob) == "sold_out"
    assert await bob.totals() == {"mug": MUG}
    await s.pays(await s.reserves(bob), MUG, mug=1)


@scenario
async def staff_add_units_in_the_shop_and_then_in_qiang(s: MinimalStage) -> None:
    sale = await s.sale("mug", 1)
    await s.call("set_aside", sale, "mug", 2)
    await s.qiang.merge_promotion(sale, add_quantity=2)
    await s.pays(await s.reserves(mug=3), 3 * SALE, mug=3)


@scenario
@quick
async def the_shop_dies_at_each_step_of_the_closing(s: MinimalStage) -> None:
    before, sale = s.free_stock("mug"), await s.sale("mug", 4)
    await s.pays(await s.reserves(mug=1), SALE, mug=1)
    await s.end(sale)

    # The units that qiang still has, and those that are set aside.
    for crash, expected in zip(CRASHES, [(3, 3), (0, 3), (0, 3), (0, 0)], strict=True):
        await s.dies_while_closing(sale, crash)
        assert ((await s.qiang.get_promotion(sale)).remaining, s.set_aside(sale)) == expected, crash
        assert s.free_stock("mug") + s.set_aside(sale) == before - 1, crash

    await s.closes(sale)
    assert s.free_stock("mug") == before - 1


@scenario
async def the_closing_waits_for_the_end_the_holder_and_a_queued_settle(s: MinimalStage) -> None:
    sale = await s.sale("mug", 4)
    assert await s.try_to_close(sale) is False
    late = await s.reserves(mug=1)
    await s.expire(sale)
    ann = await s.reserves(mug=1)
    await s.end(sale)
    assert await s.try_to_close(sale) is False
    await s.pays(ann, SALE, mug=1)

    s.network.loses_settles = True
    assert await late.pay() is None
    assert await s.try_to_close(sale) is False
    s.network.loses_settles = False
    await s.gets(late, SALE, mug=1)
    await s.closes(sale)


@scenario
async def a_late_payment_arrives_after_the_closing(s: MinimalStage) -> None:
    sale, ann = await s.sale("mug", 1), await s.reserves(mug=1, cable=1)
    await s.expire(sale)
    await s.end(sale)
    await s.closes(sale)
    await s.pays(ann, CABLE, cable=1)


@scenario
async def a_deleted_and_an_unknown_sale_are_closed_without_a_removal(s: MinimalStage) -> None:
    before, sale = s.free_stock("mug"), await s.sale("mug", 4)
    await s.qiang.delete_promotion(sale)
    await s.call("set_aside", "never-created", "mug", 3)
    # The shop's token could remove nothing.
    for promotion_id in (sale, "never-created"):
        assert await s.try_to_close(promotion_id, with_shop_token=True) is True
    assert s.free_stock("mug") == before


# Refunds. Each buyer has a coupon, and pays on a page that an earlier checkout has opened.


async def with_coupon(s: MinimalStage, **units: int) -> MinimalBuyer:
    (buyer := s.buyer()).percent_off = 10
    await s.reserves(buyer, **units)
    return buyer


async def checks_out_in_another_tab(s: MinimalStage, buyer: MinimalBuyer, **units: int) -> None:
    page = buyer.page
    await s.reserves(buyer, **units)
    buyer.page = page


@scenario
@quick
async def an_unsold_line_is_refunded_by_its_total(s: MinimalStage) -> None:
    sale, ann = await s.sale("mug", 9), await with_coupon(s, mug=2)
    # She now holds one dearer unit, so half of her payment would be too much.
    await scenarios.hold_instead(s, sale, 1, cents=1_500)
    await s.pays(ann, 1_350, mug=1)
    assert reasons(s, ann) == ["not_held"]


@scenario
@quick
async def an_unsold_line_without_a_total_is_refunded_by_its_units(s: MinimalStage) -> None:
    await s.sale("sneakers", 9, is_shown=False, price=None)
    await s.shows_buy_button("sneakers")
    ann = await with_coupon(s, sneakers=3)
    await checks_out_in_another_tab(s, ann, sneakers=1)
    await s.pays(ann, SNEAKERS * 9 // 10, sneakers=1)


@scenario
@quick
async def an_overpayment_is_refunded(s: MinimalStage) -> None:
    sale, ann = await s.sale("mug", 9), await with_coupon(s, mug=2)
    await s.expire(sale)
    await s.qiang.merge_promotion(sale, price={"promotion_cents": 800})
    await s.shows("mug", 800)
    assert await s.checks_out(ann) == "price_changed"
    await checks_out_in_another_tab(s, ann)
    await s.pays(ann, 2 * 720, mug=2)
    assert reasons(s, ann) == ["payment_too_high"]


@scenario
async def a_line_comes_back_while_its_settle_is_queued(s: MinimalStage) -> None:
    sale, ann = await s.sale("mug", 1), await s.reserves(mug=1, cable=1)
    s.network.loses_settles = True
    assert await ann.pay() is None
    await ann.get_refund("mug")
    await s.qiang.call_off_promotion(sale)
    s.network.loses_settles = False
    await s.is_idle()
    s.returned_unsold[sale] = 1
    await s.gets(ann, CABLE, cable=1)
    assert s.set_aside(sale) == 1


@scenario
async def a_callback_is_repeated_and_a_second_page_is_paid(s: MinimalStage) -> None:
    await s.sale("mug", 9)
    ann = await holder(s, mug=1, cable=1)
    first_page = ann.page
    await s.reserves(ann)
    for page in (ann.page, ann.page, first_page, first_page):
        ann.page = page
        await s.pays(ann, SALE + CABLE, mug=1, cable=1)
    assert await ann.check_out() == "order_confirmed"


@scenario
async def a_payment_arrives_after_the_buyer_has_given_up(s: MinimalStage) -> None:
    sale, ann = await s.sale("mug", 1), await holder(s, mug=1, cable=1)
    await ann.cancel()
    await s.holds(sale, 0)
    await s.pays(ann, CABLE, cable=1)
    assert reasons(s, ann) == ["order_cancelled"]


@scenario
async def ordinary_orders_and_refunds_do_not_wait_for_queued_settles(s: MinimalStage) -> None:
    # Each settle waits for its timeout. Together, they take longer than a scenario waits for a result.
    crowd = WITHIN_S // TIMEOUT_S + 5
    await s.sale("mug", crowd)
    buyers = [await s.reserves(mug=1) for _ in range(crowd)]
    s.network.loses_settles = True
    for buyer in buyers:
        assert await buyer.pay() is None
        s.expect(buyer, SALE)

    await s.pays(ann := await s.reserves(cable=1), CABLE, cable=1)
    await ann.get_refund("cable")
    await s.gets(ann, 0)

    s.network.loses_settles = False
    for buyer in buyers:
        s.expect(buyer, SALE, mug=1)
    await s.has_money_right()


# The cart and the checkout.


@scenario
async def a_buyer_wants_more_units_than_are_left(s: MinimalStage) -> None:
    await s.sale("mug", 2)
    ann, bob = await s.reserves(mug=1), s.buyer()
    await bob.choose(mug=2)
    assert await s.checks_out(bob) == "sold_out"
    assert await bob.totals() == {"mug": SALE}
    await s.reserves(bob)

    # Now nothing remains, but she holds a unit.
    await ann.choose(mug=2)
    assert await s.checks_out(ann) == "sold_out"
    for buyer in (ann, bob):
        await s.pays(await s.reserves(buyer), SALE, mug=1)


@scenario
async def a_holder_adds_more_units_than_are_left(s: MinimalStage) -> None:
    await s.sale("mug", 3)
    ann, bob = await s.reserves(mug=1), await s.reserves(mug=1)
    await ann.choose(mug=3)
    assert await s.checks_out(ann) == "sold_out"
    await s.pays(await s.reserves(ann), 2 * SALE, mug=2)
    await s.pays(bob, SALE, mug=1)


@scenario
async def a_cheaper_sale_has_no_units_set_aside(s: MinimalStage) -> None:
    price = Price(original_cents=MUG, promotion_cents=SALE // 2, currency=CURRENCY)
    await s.qiang.create_promotion("not-set-aside", quantity=5, sku_ids=["mug"], price=price)
    await s.sale("mug", 5)
    await s.pays(await s.reserves(mug=1), SALE, mug=1)
    await s.qiang.delete_promotion("not-set-aside")


@scenario
async def ordinary_goods_ignore_a_sale_without_a_price(s: MinimalStage) -> None:
    await s.sale("mug", 1, is_shown=False, price=None)
    # Once the shop shows this sale, it has also read the earlier one.
    await s.sale("cable", 1)
    await s.pays(await s.reserves(mug=2), 2 * MUG, mug=2)


@scenario
async def the_catalogue_rises_for_lines_without_a_sale_price(s: MinimalStage) -> None:
    await s.sale("sneakers", 1, is_shown=False, price=None)
    await s.shows_buy_button("sneakers")
    ann, bob = await s.reserves(sneakers=1), await s.reserves(cable=1)
    # She holds the last pair, so today's offer would take it from her.
    await s.shows_buy_button("sneakers", False)

    s.query("UPDATE products SET cents = cents + 100")
    assert [await s.checks_out(it) for it in (ann, bob)] == ["price_changed"] * 2
    await s.pays(await s.reserves(ann), SNEAKERS + 100, sneakers=1)
    await s.pays(await s.reserves(bob), CABLE + 100, cable=1)
    s.query("UPDATE products SET cents = cents - 100")


@scenario
@quick
async def a_held_sku_is_removed_from_its_sale(s: MinimalStage) -> None:
    sale, ann, bob = await s.sale("mug", 9), await holder(s, mug=1), await holder(s, mug=1)
    s.network.loses_polls = True
    await s.qiang.merge_promotion(sale, sku_ids=["lamp"])
    assert await s.checks_out(ann) == "sku_mismatch"
    assert await ann.totals() == {"mug": MUG}
    s.network.loses_polls = False
    await s.pays(await s.reserves(ann), MUG, mug=1)
    # His payment has started.
    await s.pays(bob, SALE, mug=1)


@scenario
async def a_sale_is_deleted_while_its_line_is_in_a_cart(s: MinimalStage) -> None:
    sale, ann = await s.sale("mug", 1), s.buyer()
    await ann.choose(mug=1)
    s.network.loses_polls = True
    await s.qiang.delete_promotion(sale)
    assert await s.checks_out(ann) == "deleted"
    assert await ann.totals() == {"mug": MUG}
    s.network.loses_polls = False
    await s.pays(await s.reserves(ann), MUG, mug=1)


@scenario
async def a_held_line_is_dearer_than_the_catalogue_and_the_sale(s: MinimalStage) -> None:
    sale, _ = await s.sale("mug", 9), await s.sale("cable", 1)
    ann = await s.reserves(mug=1, cable=1)
    s.query("UPDATE products SET cents = 900 WHERE sku = 'mug'")
    await s.qiang.merge_promotion(sale, price={"promotion_cents": 800})
    await s.shows("mug", 800)

    # The shop refuses the line's old price, and then qiang refuses the new one for the held unit.
    assert [await s.checks_out(ann) for _ in range(2)] == ["price_changed"] * 2
    await s.pays(await s.reserves(ann), 800 + SALE, mug=1, cable=1)
    s.query("UPDATE products SET cents = ? WHERE sku = 'mug'", MUG)


@scenario
async def a_sale_begins_and_a_buyer_at_its_limit_declines_it(s: MinimalStage) -> None:
    await (ann := s.buyer()).choose(mug=2)
    await s.sale("mug", 9, limits=Limits(per_pin=1))
    assert await ann.totals() == {"mug": 2 * SALE}
    assert await s.checks_out(ann) == "pin_limit"
    await ann.call("decline_sale", await ann.cart_id(), "mug")
    assert await ann.totals() == {"mug": 2 * MUG}
    await s.pays(await s.reserves(ann), 2 * MUG, mug=2)


@scenario
async def the_payment_page_ends_before_pay_by_but_not_at_once(s: MinimalStage) -> None:
    sale, ann = await s.sale("mug", 1), await s.reserves(mug=1)
    order_id = await s.order_id(sale)
    pay_by = (await s.qiang.get_order(order_id)).pay_by
    assert pay_by and ann.deadline == pay_by - SETTLE_MARGIN

    now = datetime.now(UTC)
    assert await s.qiang.change_order(order_id, pay_by=now + SETTLE_MARGIN)
    await s.reserves(ann)
    assert ann.deadline and ann.deadline >= now + TIME_TO_PAY_MIN
    await s.pays(ann, SALE, mug=1)
