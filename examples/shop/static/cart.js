// The buyer's cart. It is kept in localStorage, so it survives a reload, and all her tabs share it.
//
// Invariants:
// - The cart stores exactly the quantities and prices that the page shows, and a checkout submits those.
// - A submitted sale line keeps its price until the shop refuses it.

import { isHeld, isPaid, keyOf } from "./orders.js";

/** @import { Line, Order } from "./orders.js" */
/** @import { Product } from "./shelves.js" */

/**
 * @typedef {object} LineState
 * @property {boolean} [keepsSale] Her order may hold the sale's units, so the sale may look sold out only because of her.
 * @property {string | null} [lostSale] The sale that has refused this SKU. The shop's view may still show that sale.
 * @property {number | undefined} [earlierCents] The price before a rise that she has not responded to yet.
 * @property {boolean} [isSoldOut] Another buyer has taken the sale's last units, and she has not responded yet.
 * @property {boolean} [isReduced] The sale's limit has lowered the quantity, and she has not responded yet.
 */

/** @typedef {Line & LineState} CartLine */

/**
 * @typedef {object} Cart
 * @property {string} buyer
 * @property {string} key Names her order at each checkout, so that she does not compete with her own reservation.
 * @property {CartLine[]} lines
 * @property {boolean} isSubmitted False while she edits the cart.
 */

/**
 * The lines of the promotions in `kept` keep their prices, except for the SKUs in `repriced`.
 * `reduced` has the new quantities of SKUs.
 * @typedef {{ code: string, kept?: string[], repriced?: string[], reduced?: Record<string, number> }} Refusal
 */

const QUANTITY_MAX = 99;

/** After these refusals, the cart needs a new order number. */
const USED_UP = ["order_returned", "stock_taken"];

/** @returns {string} */
function newKey() {
  // Unlike `randomUUID`, this also works on a phone that reaches the shop without HTTPS.
  const bytes = crypto.getRandomValues(new Uint8Array(4));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** @type {(buyer: string) => Cart} */
const emptyCart = (buyer) => ({ buyer, key: newKey(), lines: [], isSubmitted: false });

/** @type {() => Cart} */
export const loadCart = () => JSON.parse(localStorage.getItem("cart") ?? "null") ?? emptyCart("");

/**
 * Reads the cart again for each change, because another tab may have changed it.
 * @template T
 * @param {(cart: Cart) => T} change
 * @returns {T}
 */
export function changeCart(change) {
  const cart = loadCart();
  const result = change(cart);
  localStorage.setItem("cart", JSON.stringify(cart));
  return result;
}

/** @type {(line: Line) => Line} */
export const plainLine = ({ sku, quantity, price_cents, promotion_id }) => ({
  sku,
  quantity,
  price_cents,
  promotion_id,
});

/** @type {(key: string, orders: Order[]) => Order | undefined} */
export const orderOf = (key, orders) => orders.find((order) => keyOf(order) === key);

/**
 * Whether she may pay: her order is reserved, and has exactly the lines that the cart shows.
 * @type {(cart: Cart, orders: Order[]) => boolean}
 */
export function awaitsPayment(cart, orders) {
  const order = orderOf(cart.key, orders);
  if (!cart.isSubmitted || !order || !isHeld(order)) return false;
  return JSON.stringify(order.lines.map(plainLine)) === JSON.stringify(cart.lines.map(plainLine));
}

/** @type {(line: Line, product: Product) => number} */
const limitOf = (line, product) => (line.promotion_id ? product.sale?.limit : null) ?? QUANTITY_MAX;

/**
 * Adds one unit. Returns false if the line is at its limit.
 * @type {(cart: Cart, product: Product) => boolean}
 */
export function add(cart, product) {
  const earlier = cart.lines.find(({ sku }) => sku === product.sku);
  const line = earlier ?? plainLine({ ...product, quantity: 0 });
  if (line.quantity >= limitOf(line, product)) return false;

  line.quantity += 1;
  if (!earlier) cart.lines.push(line);
  cart.isSubmitted = false;
  return true;
}

/** @type {(cart: Cart, sku: string) => void} */
export function remove(cart, sku) {
  cart.lines = cart.lines.filter((line) => line.sku !== sku);
  cart.isSubmitted = false;
}

/**
 * She has acted on the cart, so the page no longer points out what had changed in it.
 * @type {(cart: Cart) => void}
 */
export function acceptChanges(cart) {
  for (const line of cart.lines) {
    line.earlierCents = undefined;
    line.isSoldOut = false;
    line.isReduced = false;
  }
}

/**
 * Returns the lines to submit. From now on, qiang may hold their units, even if no response arrives.
 * @type {(cart: Cart) => Line[]}
 */
export function startCheckout(cart) {
  for (const line of cart.lines) line.keepsSale = line.promotion_id !== null;
  return cart.lines.map(plainLine);
}

/** @type {(cart: Cart) => void} */
function takeNewKey(cart) {
  cart.key = newKey();
  cart.isSubmitted = false;
  for (const line of cart.lines) line.keepsSale = false;
}

/**
 * A refused payment has no `kept`, and leaves the lines as they are. Her next checkout corrects them.
 * @type {(cart: Cart, refusal: Refusal) => void}
 */
export function applyRefusal(cart, { code, kept, repriced = [], reduced = {} }) {
  cart.isSubmitted = false;
  if (USED_UP.includes(code)) return takeNewKey(cart);
  if (!kept) return;

  for (const line of cart.lines) {
    const isRepriced = repriced.includes(line.sku);
    line.quantity = reduced[line.sku] ?? line.quantity;
    line.keepsSale = line.promotion_id !== null && kept.includes(line.promotion_id) && !isRepriced;
    line.isSoldOut = code === "sold_out" && isRepriced;
    if (code === "sku_mismatch" && isRepriced) line.lostSale = line.promotion_id;
  }
}

/**
 * The goods of an order that she has paid or cancelled leave the cart. Those added since its checkout stay.
 * @type {(cart: Cart, order: Order) => void}
 */
function removeOrder(cart, order) {
  for (const line of cart.lines) line.quantity -= order.lines.find(({ sku }) => sku === line.sku)?.quantity ?? 0;
  cart.lines = cart.lines.filter(({ quantity }) => quantity > 0);
  takeNewKey(cart);
}

/** @type {(line: CartLine, product: Product) => void} */
function applyOffer(line, product) {
  const lowestCents = line.earlierCents ?? line.price_cents;
  const isLost = product.promotion_id === line.lostSale;
  line.promotion_id = isLost ? null : product.promotion_id;
  line.price_cents = isLost ? product.usual_cents : product.price_cents;
  line.earlierCents = line.price_cents > lowestCents ? lowestCents : undefined;

  const limit = limitOf(line, product);
  if (line.quantity > limit) {
    line.quantity = limit;
    line.isReduced = true;
  }
}

/**
 * Brings the cart up to date with what the shop reports.
 * @type {(cart: Cart, page: { buyer: string, products: Product[], orders: Order[] }) => void}
 */
export function update(cart, { buyer, products, orders }) {
  if (cart.buyer !== buyer) Object.assign(cart, emptyCart(buyer));

  // An expired order keeps its number, because qiang holds its units for a little longer.
  const order = orderOf(cart.key, orders);
  if (order && (isPaid(order) || order.reason === "user")) removeOrder(cart, order);
  else if (order?.reason === "refused") takeNewKey(cart);

  // If the browser has lost the cart, she must still be able to pay for her reservation, or to cancel it.
  const held = orders.find(isHeld);
  if (held && keyOf(held) !== cart.key && cart.lines.length === 0) {
    Object.assign(cart, { key: keyOf(held), lines: held.lines.map(plainLine), isSubmitted: true });
    startCheckout(cart);
  }

  if (awaitsPayment(cart, orders)) return;
  cart.lines = cart.lines.filter((line) => {
    const product = products.find(({ sku }) => sku === line.sku);
    if (product && !line.keepsSale) applyOffer(line, product);
    return product && line.quantity > 0;
  });
}
