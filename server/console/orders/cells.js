// Parts of an order as several views show them.
//
// Invariant: amounts in different currencies are never added.

import { api } from "../base/api.js";
import { money, sum } from "../base/format.js";
import { MINUTE_MS } from "../base/time.js";

/** The most promotions that one request names. */
const IDS_AT_ONCE = 100;

/** @type {Map<string, string>} The titles of promotions by ID. They are read again every minute. */
const titles = new Map();
setInterval(() => titles.clear(), MINUTE_MS);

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
 * @type {(ids: string[], signal: AbortSignal) => Promise<Map<string, string>>}
 */
export async function loadTitles(ids, signal) {
  const found = new Map(titles);
  const unknown = [...new Set(ids)].filter((id) => !found.has(id));
  for (let at = 0; at < unknown.length; at += IDS_AT_ONCE) {
    const part = unknown.slice(at, at + IDS_AT_ONCE);
    const { promotions } = await api.promotions({ promotion_id: part }, signal);
    for (const id of part) {
      const title = promotions.find(({ promotion_id }) => promotion_id === id)?.title.trim() ?? "";
      titles.set(id, title);
      found.set(id, title);
    }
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

/**
 * What the order's units cost, in minor units of each currency.
 * @type {(order: Order) => [currency: string, cents: number][]}
 */
export function totalsOf({ items }) {
  const priced = items.flatMap(byPrice).filter(({ currency }) => currency);
  const byCurrency = [...Map.groupBy(priced, ({ currency }) => currency ?? "")];
  return byCurrency.map(([currency, all]) => [currency, sum(all.map((one) => one.quantity * (one.price_cents ?? 0)))]);
}

/**
 * The empty text if no item has a price.
 * @param {Order} order
 */
export const amountOf = (order) =>
  totalsOf(order)
    .map(([currency, cents]) => money(cents, currency))
    .join(" + ");
