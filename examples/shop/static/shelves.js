// The products, on three shelves: the running sale, the next time slot, and the rest.
//
// Invariant: a button shows the price at which its product goes into the cart.

import { countdown, elementOf, find, money, setText } from "./display.js";

/**
 * @typedef {object} Sale
 * @property {string | null} reason Why nothing can be bought at the sale price.
 * @property {number} sale_cents
 * @property {number} available
 * @property {number} total
 * @property {number | null} limit
 * @property {string | null} starts_at
 * @property {string | null} ends_at
 */

/**
 * @typedef {object} Product
 * @property {string} sku
 * @property {string} title
 * @property {number} usual_cents
 * @property {boolean} is_sale_only It cannot be bought at its usual price.
 * @property {number} price_cents The price in the cart.
 * @property {string | null} promotion_id Null while the product sells at its usual price.
 * @property {boolean} buyable
 * @property {Sale | null} sale The sale that its shelf shows.
 * @property {{ promotion_id: string, reason: string | null, available: number }[]} offers All its sales.
 */

/** @type {(times: (string | null | undefined)[]) => string | undefined} */
const earliest = (times) => times.flatMap((time) => time ?? []).sort()[0];

/**
 * Whether nobody can buy the sale's units, for example because staff have stopped it or its pool.
 * @type {(sale: Sale) => boolean}
 */
const isPaused = ({ reason }) => ![null, "not_started", "sold_out"].includes(reason);

/** @type {(sale: Sale) => string} */
function noteOf(sale) {
  if (sale.reason === "sold_out") return "The sale has sold out";
  if (isPaused(sale)) return "Not on sale right now";
  return sale.limit === null ? "" : `Limit ${sale.limit} per buyer`;
}

/** @type {(sale: Sale, now: number) => string} */
const endOf = ({ ends_at }, now) => (ends_at ? `Ends in ${countdown(ends_at, now)}` : "While stock lasts");

/** @type {(card: HTMLElement, product: Product, sale: Sale | null, currency: string) => void} */
function drawProduct(card, { sku, title, usual_cents, price_cents, buyable }, sale, currency) {
  const image = find("img", card);
  if (!image.hasAttribute("src")) image.setAttribute("src", `static/${sku}.svg`);
  // A coming sale announces its price. After a sell-out or a stop, the usual price is back.
  const cents = sale?.reason === "not_started" ? sale.sale_cents : price_cents;
  const percentOff = Math.floor(100 - (100 * cents) / usual_cents);
  setText(find("h3", card), title);
  setText(find("strong", card), money(cents, currency));
  setText(find("s", card), cents < usual_cents ? money(usual_cents, currency) : "");
  setText(find(".discount", card), percentOff > 0 ? `${percentOff}% off` : "");
  setText(find(".note", card), sale ? noteOf(sale) : buyable ? "" : "Sold only in a sale");
  find(".stock", card).hidden = !sale || isPaused(sale);
  if (sale) {
    Object.assign(find("progress", card), { max: Math.max(sale.total, 1), value: sale.available });
    setText(find(".stock span", card), `${sale.available} of ${sale.total} left`);
  }
  const button = find("button", card);
  setText(button, `Add for ${money(price_cents, currency)}`);
  button.ariaLabel = `Add for ${money(price_cents, currency)}: ${title}`;
  button.dataset.sku = sku;
  button.toggleAttribute("disabled", !buyable);
}

/** @type {(products: Product[], currency: string, now: number) => void} */
export function drawShelves(products, currency, now) {
  const sales = products.flatMap(({ sale }) => sale ?? []);
  const coming = sales.filter(({ reason }) => reason === "not_started");
  const running = sales.filter((sale) => !coming.includes(sale));
  const startsAt = earliest(coming.map((sale) => sale.starts_at));
  // The banner can count down only to an end that all its sales share. Otherwise each product has its own.
  const hasOneEnd = new Set(running.map((sale) => sale.ends_at)).size === 1;

  for (const product of products) {
    const { sku, sale } = product;
    const isNext = sale && coming.includes(sale) && sale.starts_at === startsAt;
    const shelf = sale && running.includes(sale) ? "running" : isNext ? "next" : "everyday";
    const card = elementOf("product", sku, find(`#${shelf} ul`));
    drawProduct(card, product, shelf === "everyday" ? null : sale, currency);
    setText(find(".ends", card), sale && shelf === "running" && !hasOneEnd ? endOf(sale, now) : "");
  }

  setText(find("#running .clock"), hasOneEnd && running[0] ? endOf(running[0], now) : "");
  setText(find("#next .clock"), startsAt ? `Starts in ${countdown(startsAt, now)}` : "");
  for (const shelf of ["#running", "#next", "#everyday"]) find(shelf).hidden = !find(`${shelf} li`);
}
