// The sale page and its cart. It polls the shop for the products and for the buyer's latest order.
//
// Invariants:
// - The page never decides that a sale has started or an order has expired. It shows what the shop reports.
// - An order carries the prices that the cart shows. A submitted sale line keeps its price until the shop refuses it.

import { countdown, elementOf, find, money, setText } from "./display.js";
import { drawShelves } from "./shelves.js";

/** @typedef {import("./shelves.js").Product} Product */
/** @typedef {{ sku: string, quantity: number, price_cents: number, promotion_id: string | null }} Line */

/**
 * The lines of the promotions in `kept` keep their prices, except for the SKUs in `repriced`.
 * `reduced` has the new quantities of SKUs.
 * @typedef {{ code?: string, kept?: string[], repriced?: string[], reduced?: Record<string, number> }} Refusal
 */

/**
 * @typedef {object} Order
 * @property {string} order_id
 * @property {"held" | "confirmed" | "returned"} state
 * @property {"none" | "paid" | "refunded"} payment
 * @property {Line[]} lines
 * @property {number} total_cents
 * @property {number} refunded_cents
 * @property {string} pay_by
 * @property {string | null} reason
 * @property {Record<string, string>} unsold_reasons Why paid goods were refunded, by SKU.
 */

/**
 * @typedef {object} Page
 * @property {string} buyer
 * @property {string} now
 * @property {string} currency
 * @property {boolean} stale
 * @property {Product[]} products
 * @property {Order | null} order
 */

const POLL_MS = 500;
const QUANTITY_MAX = 99;

/** @type {Record<string, string | undefined>} */
const REFUSALS = {
  sold_out: "Sold out. Units come back when other buyers do not pay.",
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
  unavailable: "We could not complete your request. Please try again.",
};

/**
 * Why paid goods were refunded. qiang may add codes or give none, so any other code gets a general text.
 * @type {Record<string, string | undefined>}
 */
const UNSOLD = {
  key_limit: "Your card has reached the limit of this sale.",
  pin_limit: "You have reached the limit per buyer.",
  sold_out: "Your payment arrived after your reservation had expired, and the sale has sold out.",
  out_of_stock: "Your payment arrived after your reservation had expired, and the goods are out of stock.",
  payment_too_high: "The price was lower than what you paid.",
  payment_too_late: "Your payment arrived too late.",
  order_cancelled: "Your reservation was cancelled before your payment arrived.",
};

/** After these refusals, the cart needs a new order id. */
const FINAL = ["order_confirmed", "order_returned", "stock_taken"];

/** The quantity of each SKU. */
const cart = /** @type {Map<string, number>} */ (new Map());
/** The SKUs and sales that got `sku_mismatch`, because the shop's view may still show them. */
const lostSales = new Set();
/** @type {Page | undefined} */
let page;
/** How far the server's clock is ahead of this one. */
let clockOffsetMs = 0;
let refusal = "";
let isBusy = false;
/**
 * The key of the cart's order, and the lines that the order may hold. Both survive a reload, so that a buyer who got no
 * response does not compete with her own reservation.
 * @type {{ key: string, lines: Line[] }}
 */
let draft = JSON.parse(sessionStorage.getItem("draft") ?? "null") ?? { key: newKey(), lines: [] };
fillCart();
/** Numbers the refreshes, so that a slow response cannot replace a newer one. */
let refreshes = 0;

/** @returns {string} */
function newKey() {
  return crypto.randomUUID().slice(0, 8);
}

/** @type {(key: string, lines: Line[]) => void} */
function setDraft(key, lines) {
  draft = { key, lines };
  sessionStorage.setItem("draft", JSON.stringify(draft));
}

/** @returns {void} */
function fillCart() {
  for (const { sku, quantity } of draft.lines) cart.set(sku, quantity);
}

/** @type {(order: Order | null | undefined) => string} */
const keyOf = (order) => order?.order_id.split("-")[1] ?? "";

/** @type {(order: Order | null | undefined) => void} */
function backToCart(order) {
  sessionStorage.removeItem("ordered");
  setDraft(keyOf(order), order?.lines ?? []);
  fillCart();
}

/** @type {(order: Order | null) => boolean} */
const awaitsPayment = (order) => order?.state === "held" && order.payment === "none" && keyOf(order) !== draft.key;

/** @type {(products: Product[]) => (Product & { quantity: number })[]} */
function linesOf(products) {
  return products.flatMap((listed) => {
    // The sale may be sold out only because this buyer holds its last unit.
    const own = draft.lines.find((line) => line.sku === listed.sku && line.promotion_id);
    const isLost = lostSales.has(`${listed.sku} ${listed.promotion_id}`);
    const today = isLost ? { ...listed, promotion_id: null, price_cents: listed.usual_cents } : listed;
    const product = own ? { ...listed, ...own, buyable: true } : today;
    const limit = (product.promotion_id ? product.sale?.limit : null) ?? QUANTITY_MAX;
    const quantity = Math.min(cart.get(product.sku) ?? 0, limit);
    return quantity ? { ...product, quantity } : [];
  });
}

/** @type {(order: Order, currency: string) => string} */
function statusOf({ state, payment, reason, refunded_cents }, currency) {
  if (payment === "refunded") return "Your order has ended, and your payment is refunded.";
  if (refunded_cents) return `We have refunded ${money(refunded_cents, currency)}. The rest is confirmed.`;
  if (state === "confirmed") return "Thank you! Your order is confirmed.";
  if (payment === "paid") return "We have received your payment, and are checking your order.";
  if (state === "held") return "";
  return reason === "expired" ? "Your reservation has expired." : "Your order is cancelled.";
}

/** @type {(order: Order, products: Product[]) => string[]} */
function unsoldNotes({ unsold_reasons }, products) {
  return products.flatMap(({ sku, title }) => {
    const reason = unsold_reasons[sku];
    return reason ? `${title}: ${UNSOLD[reason] ?? "We could not complete this purchase."}` : [];
  });
}

/** @type {(page: Page) => void} */
function drawCart({ products, currency, order }) {
  const lines = linesOf(products);
  for (const { sku } of products) {
    if (!lines.some((line) => line.sku === sku)) document.getElementById(`line-${sku}`)?.remove();
  }
  for (const { sku, title, quantity, price_cents, promotion_id } of lines) {
    const line = elementOf("line", sku, find("#cart"));
    setText(find(".name", line), `${quantity} × ${title}${promotion_id ? " (sale)" : ""}`);
    setText(find(".amount", line), money(quantity * price_cents, currency));
    find("button", line).dataset.sku = sku;
  }
  const total = lines.reduce((sum, line) => sum + line.quantity * line.price_cents, 0);
  setText(find("#total"), lines.length ? money(total, currency) : "");
  find("#empty").hidden = lines.length > 0;
  const canBuy = lines.length > 0 && lines.every((line) => line.buyable) && !awaitsPayment(order);
  find("#buy").toggleAttribute("disabled", isBusy || !canBuy);
}

/** @type {(page: Page, now: number) => void} */
function drawOrder({ order, currency, products }, now) {
  const message = refusal || (order ? [statusOf(order, currency), ...unsoldNotes(order, products)].join(" ") : "");
  setText(find("#message"), message);
  find("#message").hidden = !message;
  find("#message").classList.toggle("good", !refusal && order?.payment === "paid");
  find("#payment").hidden = !awaitsPayment(order);
  setText(find("#pay"), `Pay ${money(order?.total_cents ?? 0, currency)}`);
  setText(find("#pay-within"), order?.pay_by ? countdown(order.pay_by, now).replace(/^00:/, "") : "");
  for (const button of ["#pay", "#back", "#cancel"]) find(button).toggleAttribute("disabled", isBusy);
}

/** @returns {void} */
function draw() {
  if (!page) return;
  const now = Date.now() + clockOffsetMs;
  find("main").hidden = false;
  find("#paused").hidden = !page.stale;
  setText(find("#buyer"), `Buyer ${page.buyer.slice(0, 6)}`);
  drawShelves(page.products, page.currency, now);
  drawCart(page);
  drawOrder(page, now);
}

/** @type {(before: Product[], after: Product[]) => boolean} */
function hasHigherPrice(before, after) {
  const lines = linesOf(after);
  return linesOf(before).some((line) => lines.some((it) => it.sku === line.sku && it.price_cents > line.price_cents));
}

/** @returns {Promise<void>} */
async function refresh() {
  const number = ++refreshes;
  try {
    let response = await fetch("api/page");
    if (response.status === 401)
      response = await fetch("api/sign-in", { method: "POST" }).then(() => fetch("api/page"));
    if (!response.ok) throw new Error(response.statusText);
    /** @type {Page} */
    const latest = await response.json();
    if (number !== refreshes) return;
    if (page && hasHigherPrice(page.products, latest.products)) refusal = REFUSALS.price_changed ?? "";
    // qiang holds the units for a little longer. Under a new order id, the buyer would compete with herself.
    if (latest.order?.reason === "expired" && keyOf(latest.order) === sessionStorage.getItem("ordered")) {
      backToCart(latest.order);
    }
    page = latest;
    clockOffsetMs = Date.parse(page.now) - Date.now();
    find("#outage").hidden = true;
  } catch {
    find("#outage").hidden = false;
  }
  draw();
}

/**
 * Sends one action of the buyer. Once its outcome is known, `onResponse` gets the refusal, if any.
 * @type {(method: string, path: string, body?: object, onResponse?: (reply: Refusal) => void) => Promise<void>}
 */
async function act(method, path, body, onResponse) {
  [isBusy, refusal] = [true, ""];
  draw();
  try {
    const response = await fetch(`api/${path}`, { method, body: body ? JSON.stringify(body) : null });
    const { code, kept, repriced, reduced } = await response.json();
    const isReduced = code === "sold_out" && Object.keys(reduced ?? {}).length > 0;
    if (!response.ok) refusal = REFUSALS[isReduced ? "too_few" : code] ?? "This offer is not available.";
    // After a 503, the grab may still be granted, so a retry must use the same order id.
    if (response.status !== 503) onResponse?.({ code, kept, repriced, reduced });
  } catch {
    refusal = REFUSALS.unavailable ?? "";
  } finally {
    await refresh();
    isBusy = false;
    draw();
  }
}

/** @type {(action: string) => Promise<void>} */
const actOnOrder = (action) => act("POST", `orders/${keyOf(page?.order)}/${action}`);

/** @type {(selector: string, change: (sku: string) => void) => void} */
function onProductClick(selector, change) {
  find(selector).addEventListener("click", ({ target }) => {
    const sku = target instanceof HTMLButtonElement && target.dataset.sku;
    if (!sku) return;
    change(sku);
    refusal = "";
    draw();
  });
}

onProductClick(".shelves", (sku) => cart.set(sku, (cart.get(sku) ?? 0) + 1));
onProductClick("#cart", (sku) => cart.delete(sku));
find("#buy").addEventListener("click", () => {
  const lines = linesOf(page?.products ?? []);
  const body = lines.map(({ sku, quantity, price_cents, promotion_id }) => ({
    sku,
    quantity,
    price_cents,
    promotion_id,
  }));
  const { key, lines: before } = draft;
  setDraft(key, body);
  return act("PUT", `orders/${key}`, body, ({ code, kept = [], repriced = [], reduced = {} }) => {
    if (!code) {
      cart.clear();
      lostSales.clear();
      sessionStorage.setItem("ordered", key);
    }
    if (!code || FINAL.includes(code)) return setDraft(newKey(), []);
    for (const [sku, quantity] of Object.entries(reduced)) cart.set(sku, quantity);
    for (const line of body) {
      line.quantity = reduced[line.sku] ?? line.quantity;
      if (code === "sku_mismatch" && repriced.includes(line.sku)) lostSales.add(`${line.sku} ${line.promotion_id}`);
    }
    // The order may still hold a line that the buyer has removed.
    const removed = before.filter(({ sku, promotion_id }) => promotion_id && !body.some((line) => line.sku === sku));
    const own = [...body, ...removed].filter(
      ({ sku, promotion_id }) => !promotion_id || (kept.includes(promotion_id) && !repriced.includes(sku)),
    );
    setDraft(key, own);
  });
});
find("#back").addEventListener("click", () => {
  backToCart(page?.order);
  draw();
});
find("#pay").addEventListener("click", () => actOnOrder("pay"));
find("#cancel").addEventListener("click", () => actOnOrder("cancel"));
find("#switch").addEventListener("click", () => act("POST", "sign-in", undefined, () => setDraft(newKey(), [])));

setInterval(draw, 250);
for (;;) {
  if (!document.hidden && !isBusy) await refresh();
  await new Promise((resolve) => setTimeout(resolve, POLL_MS));
}
