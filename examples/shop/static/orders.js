// The buyer's orders, with their goods, totals and refunds.
//
// Invariant: an order counts as paid once its card is charged, so it never looks expired while its notice is late.

import { copyOf, find, money, setText } from "./display.js";

/** @typedef {{ sku: string, quantity: number, price_cents: number, promotion_id: string | null }} Line */
/** @typedef {{ title: string, cents: number, sentence: string }} Refund */

/**
 * @typedef {object} Order
 * @property {string} order_id
 * @property {"held" | "confirmed" | "returned"} state
 * @property {"none" | "paid" | "refunded"} payment
 * @property {string | null} card
 * @property {(Line & { title: string, kept: number })[]} lines
 * @property {Refund[]} refunds
 * @property {number} total_cents
 * @property {number} refunded_cents
 * @property {string} pay_by
 * @property {"expired" | "user" | "refused" | null} reason Only `user` is her own cancel.
 */

/** The orders as they were last drawn. Drawing them again would clear a selection, such as of an order's number. */
let drawn = "";

/** @type {(order: Order) => string} */
export const keyOf = (order) => order.order_id.split("-")[1] ?? "";

/** @type {(order: Order) => boolean} */
export const isPaid = (order) => order.card !== null;

/** @type {(order: Order) => boolean} */
export const isHeld = (order) => order.state === "held" && !isPaid(order);

/** @type {(order: Order, currency: string) => string} */
export function statusOf(order, currency) {
  if (order.payment === "refunded") return "Your order has ended, and your payment is refunded.";
  if (order.state === "confirmed" && order.refunded_cents) {
    return `We have refunded ${money(order.refunded_cents, currency)}. The rest is confirmed.`;
  }
  if (order.state === "confirmed") return "Thank you! Your order is confirmed.";
  if (isPaid(order)) return "We have received your payment, and are checking your order.";
  if (isHeld(order)) return "Waiting for your payment.";
  return order.reason === "expired" ? "Your reservation has expired." : "Your order is cancelled.";
}

/** @type {(refund: Refund) => string} */
export const describeRefund = ({ title, sentence }) => `Refund for ${title}: ${sentence}`;

/** @type {(line: Line, title: string) => string} */
export const describeLine = ({ quantity, promotion_id }, title) =>
  `${quantity} × ${title}${promotion_id ? " (sale)" : ""}`;

/** @type {(name: string, amount: string, kind: string) => HTMLElement} */
function rowOf(name, amount, kind) {
  const row = copyOf("row");
  row.className = kind;
  setText(find(".name", row), name);
  setText(find(".amount", row), amount);
  return row;
}

/** @type {(order: Order, currency: string) => HTMLElement} */
function cardOf(order, currency) {
  const card = copyOf("order");
  setText(find("h3", card), `Order ${order.order_id}`);
  setText(find(".status", card), statusOf(order, currency));

  const goods = order.lines.map((line) => {
    const hasFewer = order.state === "confirmed" && line.kept < line.quantity;
    const name = describeLine(line, line.title) + (hasFewer ? `, you keep ${line.kept || "none"}` : "");
    return rowOf(name, money(line.quantity * line.price_cents, currency), "goods");
  });
  const total = rowOf("Total", money(order.total_cents, currency), "total");
  const refunds = order.refunds.map((it) => rowOf(describeRefund(it), money(-it.cents, currency), "refund"));
  find("ul", card).append(...goods, total, ...refunds);
  return card;
}

/** @type {(orders: Order[], currency: string) => void} */
export function drawOrders(orders, currency) {
  const json = JSON.stringify(orders);
  if (json === drawn) return;
  drawn = json;

  find("#orders > ul").replaceChildren(...orders.map((order) => cardOf(order, currency)));
  for (const element of ["#orders", "#to-orders"]) find(element).hidden = orders.length === 0;
}
