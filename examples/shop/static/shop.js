// The product page. It polls the shop for the sale and for the buyer's latest order.
//
// Invariant: the page never decides that a sale has started or an order has expired. It shows what the shop reports.

/**
 * @typedef {object} Product
 * @property {string} title
 * @property {string} state
 * @property {number} remaining
 * @property {number} units
 * @property {number | null} sale_cents
 * @property {number | null} usual_cents
 * @property {string | null} currency
 * @property {string | null} starts_at
 * @property {string | null} ends_at
 */

/**
 * @typedef {object} Order
 * @property {string} order_id
 * @property {"held" | "confirmed" | "returned"} state
 * @property {"none" | "paid" | "refunded"} payment
 * @property {number | null} price_cents
 * @property {string | null} pay_by
 * @property {string | null} reason
 */

/** @typedef {{ buyer: string, now: string, product: Product, order: Order | null }} Page */

const POLL_MS = 500;

/** @type {Record<string, string | undefined>} */
const REFUSALS = {
  sold_out: "Sold out. Units come back when other buyers do not pay.",
  not_started: "The sale has not started yet.",
  pin_limit: "This offer is limited to one per buyer.",
  order_confirmed: "This order is already paid.",
  order_returned: "This order has ended. Please try again.",
  rate_limited: "Too many buyers at once. Please try again.",
  unavailable: "We could not complete your request. Please try again.",
};

/** @type {Record<string, string | undefined>} */
const BUY_LABELS = { active: "Buy now", scheduled: "Starts soon", sold_out: "Sold out", stopped: "Paused" };

/** @type {Page | undefined} */
let page;
/** How far the server's clock is ahead of this one. */
let clockOffsetMs = 0;
let refusal = "";
let isBusy = false;
/** The key of the next order. It stays the same until the shop responds, so a retry cannot order twice. */
let orderKey = newKey();
/** Numbers the refreshes, so that a slow response cannot replace a newer one. */
let refreshes = 0;

/** @returns {string} */
function newKey() {
  return crypto.randomUUID().slice(0, 8);
}

/** @type {(id: string) => HTMLElement} */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @type {(id: string, text: string) => void} */
function setText(id, text) {
  if (byId(id).textContent !== text) byId(id).textContent = text;
}

/** @type {(cents: number | null, currency: string | null) => string} */
function money(cents, currency) {
  if (cents === null || !currency) return "";
  const format = new Intl.NumberFormat("en", { style: "currency", currency, currencyDisplay: "narrowSymbol" });
  return format.format(cents / 10 ** (format.resolvedOptions().maximumFractionDigits ?? 2));
}

/** @type {(until: string) => string} */
function countdown(until) {
  const seconds = Math.max(0, Math.ceil((Date.parse(until) - Date.now() - clockOffsetMs) / 1000));
  const parts = [seconds / 3600, (seconds / 60) % 60, seconds % 60];
  return parts.map((part) => String(Math.floor(part)).padStart(2, "0")).join(":");
}

/** @type {(order: Order) => string} */
function statusOf({ state, payment, reason }) {
  if (payment === "refunded") return "Your order has ended, and your payment is refunded.";
  if (state === "confirmed") return "Thank you! Your order is confirmed.";
  if (payment === "paid") return "We have received your payment, and are checking your order.";
  if (state === "held") return "";
  return reason === "expired" ? "Your reservation has expired." : "Your order is cancelled.";
}

/** @type {(product: Product) => void} */
function drawProduct({ title, state, remaining, units, sale_cents, usual_cents, currency, starts_at, ends_at }) {
  const isOver = state === "ended" || state === "deleted";
  const until = state === "scheduled" ? starts_at : isOver ? null : ends_at;
  setText("title", title);
  setText("phase", state === "scheduled" ? "Starts in" : isOver ? "Ended" : until ? "Ends in" : "While stock lasts");
  setText("countdown", until ? countdown(until) : "");
  setText("price", money(sale_cents, currency));
  setText("usual-price", money(usual_cents, currency));
  const percentOff = sale_cents !== null && usual_cents ? Math.floor(100 - (100 * sale_cents) / usual_cents) : 0;
  setText("discount", percentOff > 0 ? `${percentOff}% off` : "");
  setText("stock", `${remaining} of ${units} left`);
  Object.assign(byId("bar"), { max: units, value: remaining });
  setText("buy", BUY_LABELS[state] ?? "The sale has ended");
  byId("buy").toggleAttribute("disabled", isBusy || state !== "active");
}

/** @type {(order: Order | null, currency: string | null) => void} */
function drawOrder(order, currency) {
  const isConfirmed = order?.state === "confirmed";
  const message = refusal || (order ? statusOf(order) : "");
  setText("message", message);
  byId("message").hidden = !message;
  byId("message").classList.toggle("good", !refusal && order?.payment === "paid");
  byId("buy").hidden = order?.state === "held";
  byId("payment").hidden = !(order?.state === "held" && order.payment === "none");
  byId("steps").dataset.step = isConfirmed ? "3" : order?.state === "held" ? "2" : "1";
  setText("pay", `Pay ${money(order?.price_cents ?? null, currency)}`);
  setText("pay-within", order?.pay_by ? countdown(order.pay_by).replace(/^00:/, "") : "");
  for (const id of ["pay", "cancel"]) byId(id).toggleAttribute("disabled", isBusy);
}

/** @returns {void} */
function draw() {
  if (!page) return;
  document.querySelector("main")?.removeAttribute("hidden");
  setText("buyer", `Buyer ${page.buyer.slice(0, 6)}`);
  drawProduct(page.product);
  drawOrder(page.order, page.product.currency);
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
    page = latest;
    clockOffsetMs = Date.parse(page.now) - Date.now();
    byId("outage").hidden = true;
  } catch {
    byId("outage").hidden = false;
  }
  draw();
}

/**
 * Sends one action of the buyer. Returns whether the shop responded.
 * @type {(method: string, path: string) => Promise<boolean>}
 */
async function act(method, path) {
  [isBusy, refusal] = [true, ""];
  draw();
  try {
    const response = await fetch(`api/${path}`, { method });
    const { code } = await response.json();
    if (!response.ok) refusal = REFUSALS[code] ?? "This offer is not available.";
    return true;
  } catch {
    refusal = REFUSALS.unavailable ?? "";
    return false;
  } finally {
    await refresh();
    isBusy = false;
    draw();
  }
}

/** @type {(action: string) => Promise<boolean>} */
const actOnOrder = (action) => act("POST", `orders/${page?.order?.order_id.split("-")[1]}/${action}`);

byId("buy").addEventListener("click", async () => {
  if (await act("PUT", `orders/${orderKey}`)) orderKey = newKey();
});
byId("pay").addEventListener("click", () => actOnOrder("pay"));
byId("cancel").addEventListener("click", () => actOnOrder("cancel"));
byId("switch").addEventListener("click", () => act("POST", "sign-in"));

setInterval(draw, 250);
for (;;) {
  if (!document.hidden && !isBusy) await refresh();
  await new Promise((resolve) => setTimeout(resolve, POLL_MS));
}
