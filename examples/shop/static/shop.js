// The sale page. It polls the shop for the products and the buyer's orders, draws her cart, and sends her actions.
//
// Invariants:
// - The page never decides that a sale has started or an order has expired. It shows what the shop reports.
// - Pay is offered only while the cart shows exactly the goods and prices of her order.
// - Every request ends within its timeout, so a lost connection becomes a message.

import * as carts from "./cart.js";
import { countdown, elementOf, find, money, setText } from "./display.js";
import {
  cartMessages,
  describeRefusal,
  drawMessages,
  NO_RESPONSE,
  orderMessages,
  PAYMENT_UNKNOWN,
} from "./messages.js";
import { describeLine, drawOrders, isHeld, isPaid, keyOf, statusOf } from "./orders.js";
import { drawShelves } from "./shelves.js";

/** @import { Cart, Refusal } from "./cart.js" */
/** @import { Order } from "./orders.js" */
/** @import { Product } from "./shelves.js" */

/**
 * @typedef {object} Page
 * @property {string} buyer
 * @property {string} now
 * @property {string} currency
 * @property {boolean} stale
 * @property {Product[]} products
 * @property {Order[]} orders The newest comes first.
 */

/**
 * @typedef {object} Action
 * @property {string} method
 * @property {string} path
 * @property {object} [body]
 * @property {(cart: Cart, refusal: Refusal | undefined) => void} [onEnd] Gets no refusal if the outcome is unknown.
 * @property {(page: Page) => boolean} [isDone] Whether it has taken effect, whatever its response was.
 * @property {string} [ifUnknown] The message while its outcome is unknown.
 * @property {string} [heldKey] The reserved order that it is about. Once that has ended, its status is the outcome.
 */

const POLL_MS = 500;
const POLL_TIMEOUT_MS = 4000;
/** Longer than the shop waits for qiang, so that its own response usually comes first. */
const ACTION_TIMEOUT_MS = 8000;
/** How long the cart's buttons are disabled after a tap has moved them. That is longer than a double tap. */
const DOUBLE_TAP_MS = 800;

/** @type {Page | undefined} */
let page;
/** How far the server's clock is ahead of this one. */
let clockOffsetMs = 0;
let isBusy = false;
/** @type {({ text: string } & Pick<Action, "isDone">) | undefined} */
let failure;
/** The ids of the orders that have changed since her last action. */
const changedOrders = new Set();
/** When Pay appeared, a line was removed, or the cart grew over Add. Another button may then be under her finger. */
let buttonsMovedAt = -Infinity;
let wasPaying = false;
/** Numbers the refreshes, so that a slow response cannot replace a newer one. */
let refreshes = 0;

/** @type {() => boolean} */
const ignoresTaps = () => isBusy || performance.now() - buttonsMovedAt < DOUBLE_TAP_MS;

/** @type {(cart: Cart, page: Page, isPaying: boolean) => void} */
function drawLines(cart, { products, currency }, isPaying) {
  let canBuy = true;
  let totalCents = 0;
  for (const product of products) {
    const { sku, title, buyable } = product;
    const line = cart.lines.find((it) => it.sku === sku);
    if (!line) {
      document.getElementById(`line-${sku}`)?.remove();
      continue;
    }

    const hasPrice = !carts.lacksSale(line, product);
    const isAvailable = (buyable && hasPrice) || line.keepsSale === true || isPaying;
    const cents = hasPrice ? line.quantity * line.price_cents : 0;
    canBuy &&= isAvailable;
    totalCents += cents;

    const element = elementOf("line", sku, find("#cart"));
    setText(find(".name", element), describeLine(line, title) + (isAvailable ? "" : ", not available now"));
    setText(find(".amount", element), hasPrice ? money(cents, currency) : "");

    const button = find("button", element);
    button.dataset.sku = sku;
    button.ariaLabel = `Remove ${title}`;
    // The button keeps its space, or the lines would shrink and move Pay towards the place of Check out.
    button.style.visibility = isPaying ? "hidden" : "";
    button.toggleAttribute("disabled", ignoresTaps() || isPaying);
  }

  const isEmpty = cart.lines.length === 0;
  setText(find("#total"), isEmpty ? "Empty" : money(totalCents, currency));
  find("#buy").hidden = isEmpty || isPaying;
  find("#buy").toggleAttribute("disabled", ignoresTaps() || isEmpty || isPaying || !canBuy);
}

/** @type {(held: Order | undefined, currency: string, isPaying: boolean, now: number) => void} */
function drawReservation(held, currency, isPaying, now) {
  for (const element of ["#reserved", "#cancel"]) find(element).hidden = !held;
  for (const element of ["#pay", "#hint", "#back"]) find(element).hidden = !isPaying;
  // While she edits the cart, it may have goods that are not reserved.
  setText(find("#reserved span"), isPaying ? "Reserved for you" : "Reservation ends in");
  setText(find("#pay"), `Pay ${money(held?.total_cents ?? 0, currency)}`);
  setText(find("#pay-within"), held ? countdown(held.pay_by, now).replace(/^00:/, "") : "");

  for (const button of ["#pay", "#back", "#cancel"]) {
    find(button).toggleAttribute("disabled", ignoresTaps() || Boolean(find(button).hidden));
  }
}

/** @type {(key: string) => Order | undefined} */
function heldOrder(key) {
  const order = carts.orderOf(key, page?.orders ?? []);
  return order && isHeld(order) ? order : undefined;
}

/** @returns {void} */
function draw() {
  if (!page) return;
  const { products, orders, currency } = page;
  const now = Date.now() + clockOffsetMs;
  find("#paused").hidden = !page.stale;
  setText(find("#buyer"), `Buyer ${page.buyer.slice(0, 6)}`);
  drawShelves(products, currency, now);
  drawOrders(orders, currency);

  const cart = carts.loadCart();
  const isPaying = carts.awaitsPayment(cart, orders);
  if (isPaying && !wasPaying) buttonsMovedAt = performance.now();
  wasPaying = isPaying;

  find("#checkout").hidden = false;
  drawLines(cart, page, isPaying);
  drawReservation(heldOrder(cart.key), currency, isPaying, now);

  const changed = orders.filter((order) => changedOrders.has(order.order_id));
  drawMessages([
    ...(failure?.text ? [{ text: failure.text }] : []),
    ...cartMessages(cart, products, currency),
    ...changed.flatMap((order) => orderMessages(order, currency)),
  ]);
}

/** @type {(before: Page | undefined, after: Page) => Order[]} */
function ordersWithNews(before, { orders, currency }) {
  if (!before) {
    // Beside a new cart, the news of an earlier order would seem to be about that cart.
    const cart = carts.loadCart();
    return orders.slice(0, 1).filter((order) => cart.lines.length === 0 || keyOf(order) === cart.key);
  }
  return orders.filter((order) => {
    const earlier = carts.orderOf(keyOf(order), before.orders);
    return !earlier || statusOf(earlier, currency) !== statusOf(order, currency);
  });
}

/** @returns {Promise<void>} */
async function refresh() {
  const number = ++refreshes;
  const signal = AbortSignal.timeout(POLL_TIMEOUT_MS);
  try {
    let response = await fetch("api/page", { signal });
    if (response.status === 401) {
      await fetch("api/sign-in", { method: "POST", signal });
      response = await fetch("api/page", { signal });
    }
    if (!response.ok) throw new Error(response.statusText);
    /** @type {Page} */
    const latest = await response.json();
    if (number !== refreshes) return;

    carts.changeCart((cart) => carts.update(cart, latest));
    for (const order of ordersWithNews(page, latest)) changedOrders.add(order.order_id);
    if (failure?.isDone?.(latest)) failure = undefined;
    page = latest;
    clockOffsetMs = Date.parse(page.now) - Date.now();
    find("#outage").hidden = true;
  } catch {
    if (number === refreshes) find("#outage").hidden = false;
  }
  draw();
}

/** @returns {void} */
function clearMessages() {
  failure = undefined;
  changedOrders.clear();
  carts.changeCart(carts.acceptChanges);
}

/** @type {(action: Action) => Promise<void>} */
async function act({ method, path, body, onEnd, isDone, ifUnknown = NO_RESPONSE, heldKey }) {
  clearMessages();
  isBusy = true;
  draw();

  /** @type {Refusal | undefined} */
  let refusal;
  try {
    const signal = AbortSignal.timeout(ACTION_TIMEOUT_MS);
    const response = await fetch(`api/${path}`, { method, body: body ? JSON.stringify(body) : null, signal });
    // After a server error, the request may still take effect, so it is no refusal.
    if (response.status >= 500) throw new Error(response.statusText);
    refusal = response.ok ? undefined : await response.json();
    if (refusal) failure = { text: describeRefusal(refusal), isDone };
  } catch {
    failure = { text: ifUnknown, isDone: (latest) => isDone?.(latest) || hasEnded(heldKey, latest) };
  }

  carts.changeCart((cart) => onEnd?.(cart, refusal));
  await refresh();
  isBusy = false;
  draw();
}

/** @type {(key: string, page: Page) => boolean} */
const hasPaid = (key, { orders }) => orders.some((order) => keyOf(order) === key && isPaid(order));

/** @type {(key: string | undefined, page: Page) => boolean} */
const hasEnded = (key, { orders }) => orders.some((order) => keyOf(order) === key && !isHeld(order));

/** @type {(cart: Cart, refusal: Refusal | undefined) => void} */
function editAfterRefusal(cart, refusal) {
  if (refusal) carts.applyRefusal(cart, refusal, Date.now() + clockOffsetMs);
}

/** @returns {Promise<void>} */
function checkOut() {
  const { key } = carts.loadCart();
  return act({
    method: "PUT",
    path: `orders/${key}`,
    body: carts.changeCart(carts.startCheckout),
    onEnd(cart, refusal) {
      cart.isSubmitted = true;
      editAfterRefusal(cart, refusal);
    },
    isDone: (latest) => carts.awaitsPayment(carts.loadCart(), latest.orders) || hasPaid(key, latest),
  });
}

/** @returns {Promise<void>} */
function pay() {
  const { key } = carts.loadCart();
  return act({
    method: "POST",
    path: `orders/${key}/pay`,
    // A stalled request can arrive after she has checked out a larger cart.
    body: { total_cents: heldOrder(key)?.total_cents },
    onEnd: editAfterRefusal,
    isDone: (latest) => hasPaid(key, latest),
    ifUnknown: PAYMENT_UNKNOWN,
    heldKey: key,
  });
}

/** @returns {Promise<void>} */
function cancel() {
  const { key } = carts.loadCart();
  return act({
    method: "POST",
    path: `orders/${key}/cancel`,
    isDone: ({ orders }) => carts.orderOf(key, orders)?.reason === "user",
    heldKey: key,
  });
}

/** @type {(sku: string) => void} */
function addProduct(sku) {
  const product = page?.products.find((it) => it.sku === sku);
  if (!product) return;

  clearMessages();
  if (!carts.changeCart((cart) => carts.add(cart, product))) {
    failure = {
      text: `${product.title}: Your cart already has as many as one buyer can get.`,
      isDone: ({ products }) => !products.some((it) => it.sku === sku && carts.isAtLimit(carts.loadCart(), it)),
    };
  }
  draw();

  if (isUnderDock(find(`#product-${sku} button`))) {
    buttonsMovedAt = performance.now();
    draw();
  }
}

/** @type {(element: HTMLElement) => boolean} */
function isUnderDock(element) {
  const box = element.getBoundingClientRect();
  const dock = find("#dock").getBoundingClientRect();
  return dock.top < box.bottom && box.top < dock.bottom && dock.left < box.right;
}

/**
 * A reserved product also leaves her order, so that other buyers can have it.
 * @type {(sku: string) => Promise<void>}
 */
async function removeProduct(sku) {
  clearMessages();
  carts.changeCart((cart) => carts.remove(cart, sku));
  buttonsMovedAt = performance.now();
  draw();

  const { key } = carts.loadCart();
  const reserved = heldOrder(key)?.lines ?? [];
  const rest = reserved.filter((line) => line.sku !== sku).map(carts.plainLine);
  if (rest.length === reserved.length) return;
  if (rest.length === 0) return cancel();
  return act({
    method: "PUT",
    path: `orders/${key}`,
    body: rest,
    onEnd: editAfterRefusal,
    isDone: ({ orders }) => !carts.orderOf(key, orders)?.lines.some((line) => line.sku === sku),
    ifUnknown: "We could not release that product yet. Your next checkout releases it, or you can cancel the order.",
    heldKey: key,
  });
}

/** @returns {void} */
function backToCart() {
  clearMessages();
  carts.changeCart((cart) => {
    cart.isSubmitted = false;
  });
  draw();
}

/** @type {(selector: string, onClick: (sku: string) => void) => void} */
function onProductClick(selector, onClick) {
  find(selector).addEventListener("click", ({ target }) => {
    const sku = target instanceof HTMLButtonElement && target.dataset.sku;
    if (sku) onClick(sku);
  });
}

onProductClick(".shelves", addProduct);
onProductClick("#cart", removeProduct);
find("#buy").addEventListener("click", checkOut);
find("#back").addEventListener("click", backToCart);
find("#pay").addEventListener("click", pay);
find("#cancel").addEventListener("click", cancel);
find("#switch").addEventListener("click", () => act({ method: "POST", path: "sign-in" }));

// On a phone, the cart covers the end of the page unless the page leaves room for it.
new ResizeObserver(() => {
  document.body.style.setProperty("--dock-height", `${find("#dock").offsetHeight}px`);
}).observe(find("#dock"));

setInterval(draw, 250);
for (;;) {
  if (!document.hidden && !isBusy) await refresh();
  await new Promise((resolve) => setTimeout(resolve, POLL_MS));
}
