// The messages beside the cart: why an action has failed, what has changed in the cart, and news of her orders.
//
// Invariant: no message replaces another. Each stays until her next action, or until it is no longer true.

import { copyOf, find, money, setText } from "./display.js";
import { describeRefund, isHeld, isPaid, statusOf } from "./orders.js";

/** @import { Cart, CartLine, Refusal } from "./cart.js" */
/** @import { Order } from "./orders.js" */
/** @import { Product } from "./shelves.js" */

/** @typedef {{ text: string, isGood?: boolean }} Message */

export const NO_RESPONSE = "We could not complete your request. Please try again.";
export const PAYMENT_UNKNOWN =
  "We do not know yet whether your payment has arrived. Paying again cannot charge you twice.";

/** @type {Record<string, string | undefined>} */
const REFUSALS = {
  sold_out: "Sold out: another buyer was quicker. Units come back when other buyers do not pay.",
  too_few: "Too few units are left, so we have reduced your cart.",
  out_of_stock: "Some of these goods are out of stock.",
  stock_taken: "Another buyer has just taken some of these goods.",
  price_changed: "A price has changed. Please check your cart.",
  sku_mismatch: "A product in your cart is no longer part of its sale. Please check its price.",
  ended: "A sale in your cart is over. Only the units that you have reserved keep its price.",
  not_on_sale: "Some of these goods are sold only in their sale, which is not open.",
  cart_too_large: "Your cart has too many different sale goods. Please remove some.",
  not_started: "The sale has not started yet.",
  pin_limit: "You have reached the limit per buyer for a sale in your cart.",
  order_confirmed: "This order is already paid.",
  order_returned: "This order has ended. Please try again.",
  rate_limited: "Too many buyers at once. Please try again.",
};

/** The messages as they were last drawn. A screen reader would announce them again each time. */
let drawn = "";

/**
 * The text is empty if the cart's own messages name the products that have sold out.
 * @type {(refusal: Refusal) => string}
 */
export function describeRefusal({ code, repriced = [], reduced = {} }) {
  const isReduced = code === "sold_out" && Object.keys(reduced).length > 0;
  if (code === "sold_out" && !isReduced && repriced.length > 0) return "";
  return REFUSALS[isReduced ? "too_few" : code] ?? "This offer is not available.";
}

/** @type {(line: CartLine, product: Product, currency: string) => string[]} */
function changesOf({ quantity, price_cents, earlierCents, isSoldOut, isReduced }, { title }, currency) {
  const changes = [];
  if (isSoldOut) changes.push(`Sold out: ${title}. Another buyer was quicker. Units come back when others do not pay.`);
  if (earlierCents !== undefined) {
    changes.push(`${title}: the price is now ${money(price_cents, currency)}, not ${money(earlierCents, currency)}.`);
  }
  if (isReduced) changes.push(`${title}: the sale allows ${quantity} per buyer, so we have reduced your cart.`);
  return changes;
}

/** @type {(cart: Cart, products: Product[], currency: string) => Message[]} */
export function cartMessages(cart, products, currency) {
  return products.flatMap((product) => {
    const line = cart.lines.find(({ sku }) => sku === product.sku);
    return line ? changesOf(line, product, currency).map((text) => ({ text })) : [];
  });
}

/**
 * A held order needs no message, because the cart shows its timer.
 * @type {(order: Order, currency: string) => Message[]}
 */
export function orderMessages(order, currency) {
  if (isHeld(order)) return [];
  const text = [statusOf(order, currency), ...order.refunds.map(describeRefund)].join(" ");
  return [{ text, isGood: isPaid(order) && order.refunded_cents === 0 }];
}

/** @type {(messages: Message[]) => void} */
export function drawMessages(messages) {
  const json = JSON.stringify(messages);
  if (json === drawn) return;
  drawn = json;

  const notices = messages.map(({ text, isGood = false }) => {
    const notice = copyOf("message");
    notice.classList.toggle("good", isGood);
    setText(notice, text);
    return notice;
  });
  find("#messages").replaceChildren(...notices);
}
