// Numbers and money as people read and type them.

import { t } from "../texts/language.js";

/**
 * `12,345`; a dash for what nobody said.
 * @param {Maybe<number>} number
 */
export const count = (number) => number?.toLocaleString("en") ?? "–";

/** @param {number[]} numbers */
export const sum = (numbers) => numbers.reduce((all, number) => all + number, 0);

/** @type {Record<string, Intl.NumberFormat>} They are dear to make. */
const formats = {};

/** @param {string} currency */
function formatOf(currency) {
  const locale = t("language.tag");
  formats[locale + currency] ??= new Intl.NumberFormat(locale, {
    style: "currency",
    currency,
    minimumFractionDigits: digits(currency),
  });
  return formats[locale + currency];
}

/**
 * How many digits of an amount are behind the point: 2 for CNY, none for JPY. By ISO 4217, as
 * a node reads spreadsheets: browsers have other ideas of some currencies, such as IQD.
 * @param {string} currency
 */
export function digits(currency) {
  if (/BIF|CLP|DJF|GNF|ISK|JPY|KMF|KRW|PYG|RWF|UGX|VND|VUV|XAF|XOF|XPF/.test(currency)) return 0;
  return /BHD|IQD|JOD|KWD|LYD|OMR|TND/.test(currency) ? 3 : 2;
}

/**
 * `¥4,999.00` of 499900 cents.
 * @type {(cents: number, currency: string) => string}
 */
export const money = (cents, currency) => formatOf(currency).format(cents / 10 ** digits(currency));

/**
 * `4999.00` of 499900 cents, as fields and spreadsheets have it.
 * @type {(cents: number, currency: string) => string}
 */
export const toAmount = (cents, currency) => (cents / 10 ** digits(currency)).toFixed(digits(currency));

/**
 * The entries of a list that somebody typed.
 * @param {string} text
 */
export const namesIn = (text) => text.split(/\s*[,，、;；]\s*/).filter(Boolean);
