// The messages beside the cart: why an action has failed, what has changed in the cart, and news of her orders.
//
// Invariant: no message replaces another. Each stays until her next action, or until it is no longer true.

import { lacksSale } from "./cart.js";
import { copyOf, find, money, setText } from "./display.js";
import { describeRefund, isHeld, isPaid, statusOf } from "./orders.js";

/** @import { Cart, CartLine, Refusal } from "./cart.js" */
/** @import { Order } from "./orders.js" */
/** @import { Product } from "./shelves.js" */

/** @typedef {{ text: string, isGood?: boolean }} Message */

export const NO_RESPONSE = "We could not complete your request. Please try again.";
export const PAYMENT_UNKNOWN =
  "We do not know yet whether your payment has arrived. Paying again cannot charge you twice.";
const MOVED = "Its sale had none for you, so we have moved it to another sale.";
const NEEDS_SALE = "It is sold only through a sale. Please remove it, or wait for a sale.";

/** The messages as they were last drawn. A screen reader would announce them again each time. */
let drawn = "";

/**
 * The text is empty if the refusal concerns some lines, because the cart then keeps a note for each.
 * @type {(refusal: Refusal) => string}
 */
export const describeRefusal = ({ sentence = NO_RESPONSE, notes = {} }) =>
  Object.keys(notes).length > 0 ? "" : sentence;

/** @type {(line: CartLine, product: Product, currency: string) => string[]} */
function changesOf(line, product, currency) {
  const { quantity, price_cents, promotion_id, earlierCents, note, loss, isReduced } = line;
  // "Sold out" would be wrong beside the units of the line's new sale.
  const hasMoved = promotion_id !== null && promotion_id !== loss?.sale && note?.code === loss?.code;
  const changes = note ? [hasMoved ? MOVED : note.text] : [];
  if (lacksSale(line, product)) return [...changes, NEEDS_SALE];

  if (earlierCents !== undefined) {
    changes.push(`The price is now ${money(price_cents, currency)}, not ${money(earlierCents, currency)}.`);
  }
  if (isReduced) changes.push(`The sale allows ${quantity} per buyer, so we have reduced your cart.`);
  return changes;
}

/**
 * One message for each product, which starts with its title.
 * @type {(cart: Cart, products: Product[], currency: string) => Message[]}
 */
export function cartMessages(cart, products, currency) {
  return products.flatMap((product) => {
    const line = cart.lines.find((it) => it.sku === product.sku);
    const changes = line ? changesOf(line, product, currency) : [];
    return changes.length > 0 ? [{ text: `${product.title}: ${changes.join(" ")}` }] : [];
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
