// The buyer's cart. It is kept in localStorage, so it survives a reload, and all her tabs share it.
//
// Invariants:
// - The cart stores exactly the quantities and prices that the page shows, and a checkout submits those.
// - A submitted sale line keeps its price until the shop refuses it.
// - After a refusal, either the next checkout differs, or a note tells her what to do.

import { isHeld, isPaid, keyOf } from "./orders.js";

/** @import { Line, Order } from "./orders.js" */
/** @import { Product } from "./shelves.js" */
/** @import { Page } from "./shop.js" */

/**
 * A sale that had no unit for a line. Its `remaining` units went to her other lines.
 * @typedef {{ sale: string, code: string, remaining: number, atMs: number }} Loss
 */

/** @typedef {{ text: string, code: string, sale: string | null }} Note */

/**
 * @typedef {object} LineState
 * @property {boolean} [keepsSale] Her order may hold the sale's units, so the sale may look sold out only because of her.
 * @property {Loss | undefined} [loss] The line skips this sale, although the shop may still offer it.
 * @property {Note | undefined} [note] Why the shop has refused the line. She has not responded yet.
 * @property {number | undefined} [earlierCents] The price before a rise that she has not responded to yet.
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
 * @typedef {object} Refusal
 * @property {string} code
 * @property {string} [sentence]
 * @property {string[]} [kept] The promotions whose lines keep their prices, except for the SKUs in `repriced`.
 * @property {string[]} [repriced]
 * @property {Record<string, number>} [reduced] The new quantities of SKUs.
 * @property {number} [remaining]
 * @property {Record<string, string>} [notes] The sentence for each refused SKU.
 */

const QUANTITY_MAX = 99;

/** After these refusals, the cart needs a new order number. */
const USED_UP = ["order_returned", "stock_taken"];

/** After these refusals, a repriced line may stay in its sale. */
const WRONG_PRICES = ["price_changed", "not_on_sale"];

/** These refusals say that a sale exists, so they are no longer true once it has left the shop. */
const TEMPORARY = ["sold_out", "stopped", "not_started"];

/** How far the shop's view of the sales can be behind qiang: one poll, and the lag of a replica. */
const VIEW_LAG_MS = 3000;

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

/**
 * Whether the line cannot be bought, and so has no price either.
 * @type {(line: Line, product: Product) => boolean}
 */
export const lacksSale = (line, product) => product.is_sale_only && line.promotion_id === null;

/** @type {(line: Line, product: Product) => number} */
const limitOf = (line, product) => (line.promotion_id ? product.sale?.limit : null) ?? QUANTITY_MAX;

/** @type {(cart: Cart, product: Product) => boolean} */
export const isAtLimit = (cart, product) =>
  cart.lines.some((line) => line.sku === product.sku && line.quantity >= limitOf(line, product));

/**
 * Adds one unit. Returns false if the line is at its limit.
 * @type {(cart: Cart, product: Product) => boolean}
 */
export function add(cart, product) {
  const earlier = cart.lines.find(({ sku }) => sku === product.sku);
  /** @type {CartLine} */
  const line = earlier ?? plainLine({ ...product, quantity: 0 });
  if (line.quantity >= limitOf(line, product)) return false;

  line.quantity += 1;
  // The button has shown her today's offer.
  line.loss = undefined;
  if (!earlier) cart.lines.push(line);
  cart.isSubmitted = false;
  return true;
}

/** @type {(cart: Cart, sku: string) => void} */
export function remove(cart, sku) {
  // Its units may be those that another line has lacked.
  if (cart.lines.some((line) => line.sku === sku && line.promotion_id)) {
    for (const line of cart.lines) if (line.loss?.code === "sold_out") line.loss = undefined;
  }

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
    line.note = undefined;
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
 * The sale that a line's note is about.
 * @type {(line: CartLine) => string | null}
 */
const saleOf = (line) => line.loss?.sale ?? line.promotion_id;

/**
 * A declined card has no `kept`, and leaves the lines as they are. `atMs` is the time on the shop's clock.
 * @type {(cart: Cart, refusal: Refusal, atMs: number) => void}
 */
export function applyRefusal(cart, { code, kept, repriced = [], reduced = {}, remaining = 0, notes = {} }, atMs) {
  cart.isSubmitted = false;
  if (!kept) return;

  for (const line of cart.lines) {
    const sale = line.promotion_id;
    const isRepriced = repriced.includes(line.sku);
    line.quantity = reduced[line.sku] ?? line.quantity;
    line.keepsSale = sale !== null && kept.includes(sale) && !isRepriced;
    if (sale && isRepriced && !WRONG_PRICES.includes(code)) line.loss = { sale, code, remaining, atMs };

    const text = notes[line.sku];
    line.note = text ? { text, code, sale: saleOf(line) } : undefined;
  }
  if (USED_UP.includes(code)) takeNewKey(cart);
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
  const isLost = product.promotion_id === line.loss?.sale;
  line.promotion_id = isLost ? null : product.promotion_id;
  // She has no other price to compare with until a sale offers the product again.
  if (lacksSale(line, product)) return;

  line.price_cents = isLost ? product.usual_cents : product.price_cents;
  line.earlierCents = line.price_cents > lowestCents ? lowestCents : undefined;

  const limit = limitOf(line, product);
  if (line.quantity > limit) {
    line.quantity = limit;
    line.isReduced = true;
  }
  line.isReduced &&= line.quantity === limit;
}

/** @type {(loss: Loss, product: Product, page: Page) => boolean} */
function isStillLost({ sale, code, remaining, atMs }, { offers }, { now, stale }) {
  if (stale || Date.parse(now) < atMs + VIEW_LAG_MS) return true;

  const offer = offers.find(({ promotion_id }) => promotion_id === sale);
  if (!offer) return !TEMPORARY.includes(code);

  // The shop reports a rate limit of 0 as a stop.
  const reason = offer.reason === "rate_limited" ? "stopped" : offer.reason;
  return reason ? reason === code : offer.available <= remaining;
}

/**
 * Gives a line today's offer, and drops what is no longer true of it.
 * @type {(line: CartLine, product: Product, page: Page) => void}
 */
function followOffer(line, product, page) {
  if (line.loss && !isStillLost(line.loss, product, page)) {
    line.loss = undefined;
    line.note = undefined;
  }

  applyOffer(line, product);
  if (line.note?.code !== "price_changed" && line.note?.sale !== saleOf(line)) line.note = undefined;
}

/**
 * Brings the cart up to date with what the shop reports.
 * @type {(cart: Cart, page: Page) => void}
 */
export function update(cart, page) {
  const { buyer, products, orders } = page;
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
    if (product && !line.keepsSale) followOffer(line, product, page);
    return product && line.quantity > 0;
  });
}
