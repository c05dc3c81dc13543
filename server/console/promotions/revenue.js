// Revenue and payment rate of promotions.
//
// Invariant: amounts in different currencies are never added.

import { element } from "../base/dom.js";
import { count, money, sum } from "../base/format.js";
import { small } from "../parts/parts.js";
import { t } from "../texts/language.js";

/**
 * One figure of the revenue, summed for each currency. A promotion that has sold nothing shows 0 in
 * the currency of its price. An older node reports no revenue.
 * @type {(promotions: Promotion[], figure: (total: Schemas["Revenue"]) => number) => string}
 */
function amounts(promotions, figure) {
  /** @type {Map<string, number>} */
  const cents = new Map();
  for (const { price, revenue, revenue_incomplete } of promotions) {
    if (price && revenue?.length === 0 && !revenue_incomplete)
      cents.set(price.currency, cents.get(price.currency) ?? 0);
    for (const total of revenue ?? []) cents.set(total.currency, (cents.get(total.currency) ?? 0) + figure(total));
  }
  return [...cents].map(([currency, amount]) => money(amount, currency)).join(" + ") || "–";
}

/** @param {Promotion[]} promotions */
const net = (promotions) => amounts(promotions, (total) => total.paid_cents - total.refunded_cents);

/** @param {Promotion[]} promotions */
const isIncomplete = (promotions) => promotions.some((promotion) => promotion.revenue_incomplete);

/** @param {Promotion[]} promotions */
function paidAndRefunded(promotions) {
  const paid = amounts(promotions, (total) => total.paid_cents);
  const refunded = amounts(promotions, (total) => total.refunded_cents);
  const text = isIncomplete(promotions) ? "counter.revenue_means_incomplete" : "counter.revenue_means";
  return t(text, { paid, refunded });
}

/**
 * The sum of a counter. A unit that a member takes from a pool is counted once.
 * @type {(promotions: Promotion[], counter: "granted" | "confirmed") => number}
 */
function units(promotions, counter) {
  const ids = new Set(promotions.map(({ promotion_id }) => promotion_id));
  /** @param {Promotion} promotion */
  const listedPools = ({ pools = [] }) => pools.filter((id) => ids.has(id)).length;
  return sum(promotions.map((promotion) => promotion[counter] * (1 - listedPools(promotion))));
}

/**
 * The share of the granted units that is paid. It is rounded down, so 100% means all.
 * @type {(promotions: Promotion[]) => string}
 */
function paymentRate(promotions) {
  const granted = units(promotions, "granted");
  return granted ? `${Math.floor((100 * units(promotions, "confirmed")) / granted)}%` : "–";
}

/**
 * Two cells of a table row: the paid units with the payment rate, and the revenue.
 * @type {(promotion: Promotion) => Child[]}
 */
export const revenueCells = (promotion) => [
  [count(promotion.confirmed), promotion.granted > 0 && small(paymentRate([promotion]))],
  [element("span", { class: "amount" }, net([promotion])), isIncomplete([promotion]) && small(t("counter.incomplete"))],
];

/** @type {(promotions: Promotion[]) => [name: string, value: string, note: string][]} */
export const revenueTiles = (promotions) => [
  [t("counter.revenue"), net(promotions), paidAndRefunded(promotions)],
  [t("counter.payment_rate"), paymentRate(promotions), t("counter.payment_rate_means")],
];
