// Formats prices and times, and changes elements of the page.

const NO_DECIMALS = "BIF CLP DJF GNF ISK JPY KMF KRW PYG RWF UGX VND VUV XAF XOF XPF".split(" ");
const THREE_DECIMALS = "BHD IQD JOD KWD LYD OMR TND".split(" ");

/** @type {(selector: string, within?: ParentNode) => HTMLElement} */
export const find = (selector, within = document) => /** @type {HTMLElement} */ (within.querySelector(selector));

/** @type {(element: HTMLElement, text: string) => void} */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** @type {(template: string) => HTMLElement} */
export function copyOf(template) {
  const { content } = /** @type {HTMLTemplateElement} */ (find(`#${template}`));
  return /** @type {HTMLElement} */ (find("li", content).cloneNode(true));
}

/**
 * The element of a product, which is made from a template when it is first needed. It is then kept, so that drawing
 * the page never swallows a click.
 * @type {(template: string, sku: string, list: HTMLElement) => HTMLElement}
 */
export function elementOf(template, sku, list) {
  const id = `${template}-${sku}`;
  const element = document.getElementById(id) ?? copyOf(template);
  element.id = id;
  if (element.parentElement !== list) list.append(element);
  return element;
}

/**
 * The decimals of a currency's minor unit. qiang follows ISO 4217, but `Intl` does not: it gives IDR none, not two.
 * @type {(currency: string) => number}
 */
function decimalsOf(currency) {
  if (NO_DECIMALS.includes(currency)) return 0;
  return THREE_DECIMALS.includes(currency) ? 3 : 2;
}

/** @type {(cents: number, currency: string) => string} */
export function money(cents, currency) {
  const decimals = decimalsOf(currency);
  return (cents / 10 ** decimals).toLocaleString("en", {
    style: "currency",
    currency,
    currencyDisplay: "narrowSymbol",
    // A whole amount follows the currency's custom, as in Rp 99,000. Any other shows all its decimals.
    minimumFractionDigits: cents % 10 ** decimals === 0 ? undefined : decimals,
    maximumFractionDigits: decimals,
  });
}

/** @type {(until: string, now: number) => string} */
export function countdown(until, now) {
  const seconds = Math.max(0, Math.ceil((Date.parse(until) - now) / 1000));
  const parts = [seconds / 3600, (seconds / 60) % 60, seconds % 60];
  return parts.map((part) => String(Math.floor(part)).padStart(2, "0")).join(":");
}
