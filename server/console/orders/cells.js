// Parts of an order as several views show them.
//
// Invariant: amounts in different currencies are never added.

import { currentToken } from "../base/access.js";
import { api } from "../base/api.js";
import { count, money, sum } from "../base/format.js";
import { MINUTE_MS } from "../base/time.js";
import { facts, stateName } from "../parts/parts.js";
import { objection } from "../parts/refusal.js";
import { titleAndId } from "../promotions/cells.js";
import { readPromotions } from "../promotions/find.js";
import { t } from "../texts/language.js";

/** @type {Map<string, string>} The titles of promotions by ID. They are read again every minute. */
const titles = new Map();
setInterval(() => titles.clear(), MINUTE_MS);

/**
 * Reads the order that a dialog is about to change. A recovery may have closed the cluster since it was opened.
 * @type {(id: string, among: Query) => Promise<Order>}
 */
export async function readToChange(id, among) {
  if (currentToken()?.awaits_take_over) throw objection(t("refusal.awaits_take_over"));
  return api.order(id, among);
}

/**
 * The promotions that an order has, or had before an exchange.
 * @param {Order} order
 */
export const promotionsOf = ({ items, refunds = [], missing = [] }) => [
  ...[...items, ...refunds].map(({ promotion_id }) => promotion_id),
  ...missing,
];

/**
 * The titles of promotions, by ID. A promotion that was purged has none.
 * @type {(ids: string[], signal?: AbortSignal) => Promise<Map<string, string>>}
 */
export async function loadTitles(ids, signal) {
  const found = new Map(titles);
  const unknown = ids.filter((id) => !found.has(id));
  const promotions = await readPromotions(unknown, signal);

  for (const id of unknown) {
    const title = promotions.get(id)?.title.trim() ?? "";
    titles.set(id, title);
    found.set(id, title);
  }
  return found;
}

/**
 * The order's state, with the API's `returned` told apart by what happened.
 * @param {Order} order
 */
export function statusOf({ state, reason, confirmed_at, refunds }) {
  if (state !== "returned") return state;
  if (confirmed_at || refunds) return "refunded";
  return reason === "expired" ? "expired" : "cancelled";
}

/**
 * The units of an item by price: those of the grab, then those of each exchange.
 * @param {Schemas["Item"]} item
 */
export function byPrice(item) {
  const added = item.added ?? [];
  const first = { ...item, quantity: item.quantity - sum(added.map(({ quantity }) => quantity)) };
  return [first, ...added].filter(({ quantity }) => quantity > 0).map((units) => ({ ...units, id: item.promotion_id }));
}

/** @typedef {[currency: string, cents: number][]} Amounts In minor units. */

/**
 * The sum of each currency.
 * @type {(amounts: Amounts) => Amounts}
 */
const summed = (amounts) =>
  [...Map.groupBy(amounts, ([currency]) => currency)].map(([currency, all]) => [
    currency,
    sum(all.map(([, cents]) => cents)),
  ]);

/** @type {(amounts: Amounts) => Amounts} */
const negated = (amounts) => amounts.map(([currency, cents]) => [currency, -cents]);

/**
 * By how much `after` exceeds `before`, in the currencies in which it does.
 * @type {(after: Amounts, before: Amounts) => Amounts}
 */
export const excess = (after, before) => summed([...after, ...negated(before)]).filter(([, cents]) => cents > 0);

/**
 * What units cost. Those without a price cost nothing.
 * @type {(units: { quantity: number, price_cents?: number, currency?: string }[]) => Amounts}
 */
export const costOf = (units) =>
  summed(
    units.flatMap(({ quantity, price_cents = 0, currency }) => (currency ? [[currency, quantity * price_cents]] : [])),
  );

/** @param {Order} order */
export const totalsOf = ({ items }) => costOf(items.flatMap(byPrice));

/**
 * The empty text if there are no amounts.
 * @param {Amounts} amounts
 */
export const amountsText = (amounts) => amounts.map(([currency, cents]) => money(cents, currency)).join(" + ");

/** @param {Order} order */
export const amountOf = (order) => amountsText(totalsOf(order));

/** @type {(order: Order) => Amounts} */
const refundsOf = ({ refunds = [] }) => refunds.map(({ currency, refunded_cents }) => [currency, refunded_cents]);

/**
 * What an order came to before any refund. It lists only the units that it keeps, or that it had last.
 * @type {(order: Order) => Amounts}
 */
export function totalsBeforeRefunds(order) {
  if (!order.refunds) return totalsOf(order);
  return summed([...(order.state === "returned" ? [] : totalsOf(order)), ...refundsOf(order)]);
}

/**
 * What the node has refunded between two readings of an order.
 * @type {(before: Order, after: Order) => string}
 */
export const refundedSince = (before, after) => amountsText(excess(refundsOf(after), refundsOf(before)));

/** @type {(order: Order, titles?: Map<string, string>) => string} */
export const itemsText = ({ items }, titles) =>
  items.map(({ promotion_id: id, quantity }) => `${titleAndId(id, titles)} × ${count(quantity)}`).join(", ");

/**
 * Identifies an order in a dialog.
 * @type {(order: Order, titles: Map<string, string>) => Node}
 */
export const buyerAndItems = (order, titles) =>
  facts([
    [t("order.pin"), order.pin],
    [t("order.items"), itemsText(order, titles)],
  ]);

/**
 * `Order o-1 is now: Paid.`
 * @param {Order} order
 */
export const statusText = (order) => t("order.is_now", { id: order.order_id, state: stateName(statusOf(order)) });
