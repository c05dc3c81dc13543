// Revenue and payment rate, from the counters of promotions.
//
// Invariant: amounts in different currencies are never added.

import { element } from "../base/dom.js";
import { count, money, sum } from "../base/format.js";
import { small } from "../parts/parts.js";
import { t } from "../texts/language.js";

/**
 * Paid units times the current sale price, for each currency. An order keeps the price of its grant,
 * so the amount is marked as an estimate if a promotion has been changed.
 * @type {(promotions: Promotion[]) => string}
 */
function revenue(promotions) {
  /** @type {Map<string, number>} */
  const cents = new Map();
  for (const { price, confirmed } of promotions) {
    if (price) cents.set(price.currency, (cents.get(price.currency) ?? 0) + confirmed * price.promotion_cents);
  }
  if (cents.size === 0) return "–";
  const isEstimate = promotions.some(({ version, confirmed }) => version > 1 && confirmed > 0);
  return (isEstimate ? "≈ " : "") + [...cents].map(([currency, amount]) => money(amount, currency)).join(" + ");
}

/**
 * The share of the granted units that is paid. It is rounded down, so 100% means all.
 * @type {(promotions: Promotion[]) => string}
 */
function paymentRate(promotions) {
  const granted = sum(promotions.map((promotion) => promotion.granted));
  return granted ? `${Math.floor((100 * sum(promotions.map(({ confirmed }) => confirmed))) / granted)}%` : "–";
}

/**
 * Two cells of a table row: the paid units with the payment rate, and the revenue.
 * @type {(promotion: Promotion) => Child[]}
 */
export const revenueCells = (promotion) => [
  [count(promotion.confirmed), promotion.granted > 0 && small(paymentRate([promotion]))],
  element("span", { class: "amount" }, revenue([promotion])),
];

/** @type {(promotions: Promotion[]) => [name: string, value: string, note: string][]} */
export const revenueTiles = (promotions) => [
  [t("counter.revenue"), revenue(promotions), t("counter.revenue_means")],
  [t("counter.payment_rate"), paymentRate(promotions), t("counter.payment_rate_means")],
];
