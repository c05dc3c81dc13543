// Numbers and money as people read and type them.

import { t } from "../texts/language.js";
import { CURRENCIES } from "./currencies.js";

/**
 * `12,345`; a dash for what nobody said.
 * @param {Maybe<number>} number
 */
export const count = (number) => number?.toLocaleString("en") ?? "–";

/** @param {number[]} numbers */
export const sum = (numbers) => numbers.reduce((all, number) => all + number, 0);

/** @type {Record<string, Intl.NumberFormat>} They are dear to make. */
const formats = {};

/** The number of decimals, by the code of each currency of ISO 4217. */
const DIGITS = new Map(
  Object.entries(CURRENCIES).flatMap(([count, codes]) => codes.split(/\s+/).map((code) => [code, Number(count)])),
);

/** @param {string} code */
export const isIsoCurrency = (code) => DIGITS.has(code);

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
  return DIGITS.get(currency) ?? 2;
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
