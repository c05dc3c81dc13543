// Revenue and payment rate of promotions.
//
// Invariant: amounts in different currencies are never added.

import { may } from "../base/access.js";
import { api } from "../base/api.js";
import { element } from "../base/dom.js";
import { count, money, sum } from "../base/format.js";
import { small } from "../parts/parts.js";
import { sentences, t } from "../texts/language.js";

/** The most timelines that one round reads, so that a long list does not keep the nodes busy. */
const TIMELINES_AT_ONCE = 10;

/** A promotion's timeline is read at most once in this time, in milliseconds. */
const TIMELINE_PAUSE_MS = 5000;

/**
 * By promotion ID: the units that its timeline counted as exchanged, as expired and as returned in any way, and when it
 * was read.
 * @type {Map<string, { exchanged: number, expired: number, returned: number, at: number }>}
 */
const timelines = new Map();

/**
 * Reads what the payment rates of these promotions need. A promotion counts exchanged units as returned, and only its
 * timeline tells them apart. A failed read is repeated in a later round, because the page works without the rate.
 * @type {(promotions: Promotion[], signal: AbortSignal) => Promise<void>}
 */
export async function loadExchanged(promotions, signal) {
  if (!may("read_timeline")) return;
  /** @param {Promotion} promotion */
  const readAt = ({ promotion_id }) => timelines.get(promotion_id)?.at ?? 0;
  const due = promotions
    .filter(({ promotion_id, returned }) => returned > (timelines.get(promotion_id)?.returned ?? 0))
    .filter((promotion) => Date.now() - readAt(promotion) >= TIMELINE_PAUSE_MS)
    .sort((one, other) => readAt(one) - readAt(other));
  /** @param {Promotion} promotion */
  const read = async ({ promotion_id }) => {
    const { totals } = await api.timeline({ promotion_id, steps: 2 }, signal);
    const { expired, cancelled, refunded, exchanged = 0 } = totals;
    const returned = expired + cancelled + refunded + exchanged;
    timelines.set(promotion_id, { exchanged, expired, returned, at: Date.now() });
  };
  await Promise.allSettled(due.slice(0, TIMELINES_AT_ONCE).map(read));
}

/**
 * One figure of the revenue, summed for each currency. A promotion that has sold nothing shows 0 in
 * the currency of its price. It is the empty text if no promotion has a price or a payment.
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
  return [...cents].map(([currency, amount]) => money(amount, currency)).join(" + ");
}

/** @param {Promotion[]} promotions */
const net = (promotions) => amounts(promotions, (total) => total.paid_cents - total.refunded_cents) || "–";

/** @param {Promotion[]} promotions */
const isIncomplete = (promotions) => promotions.some((promotion) => promotion.revenue_incomplete);

/** @param {Promotion[]} promotions */
function paidAndRefunded(promotions) {
  const paid = amounts(promotions, (total) => total.paid_cents);
  if (!paid) return isIncomplete(promotions) ? t("counter.incomplete") : "";

  const refunded = amounts(promotions, (total) => total.refunded_cents);
  const text = isIncomplete(promotions) ? "counter.revenue_means_incomplete" : "counter.revenue_means";
  return t(text, { paid, refunded });
}

/**
 * The share of the granted units that is paid. It is rounded down, so 100% means all. An exchanged unit is left out,
 * because its replacement was granted too. There is no rate until `loadExchanged` has read the timelines.
 * @type {(promotions: Promotion[]) => string}
 */
function paymentRate(promotions) {
  if (promotions.some(({ promotion_id, returned }) => returned > 0 && !timelines.has(promotion_id))) return "–";
  /** @param {Promotion} promotion */
  const exchanged = ({ promotion_id, returned }) => Math.min(timelines.get(promotion_id)?.exchanged ?? 0, returned);
  const granted = sum(promotions.map((promotion) => promotion.granted - exchanged(promotion)));
  const paid = sum(promotions.map(({ confirmed }) => confirmed));
  return granted ? `${Math.floor((100 * paid) / granted)}%` : "–";
}

/**
 * Only an order that has expired can be paid late.
 * @param {Promotion[]} promotions
 */
const aboutPaymentRate = (promotions) =>
  sentences(
    t("counter.payment_rate_means"),
    promotions.some(({ promotion_id }) => timelines.get(promotion_id)?.expired) && t("counter.payment_rate_twice"),
  );

/**
 * Two cells of a table row: the paid units with the payment rate, and the revenue.
 * @type {(promotion: Promotion) => Child[]}
 */
export const revenueCells = (promotion) => [
  [count(promotion.confirmed), promotion.granted > 0 && small(paymentRate([promotion]))],
  [element("span", { class: "amount" }, net([promotion])), isIncomplete([promotion]) && small(t("counter.incomplete"))],
];

/**
 * The payment rate is that of `rated`, which must not have both a pool and its members.
 * @type {(promotions: Promotion[], rated?: Promotion[]) => [name: string, value: string, note: string][]}
 */
export const revenueTiles = (promotions, rated = promotions) => [
  [t("counter.revenue"), net(promotions), paidAndRefunded(promotions)],
  [t("counter.payment_rate"), paymentRate(rated), aboutPaymentRate(rated)],
];
