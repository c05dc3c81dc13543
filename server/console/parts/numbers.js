// Reads the numbers that people type: `9,90`, `1 299.50`, `１２`.
//
// Invariant: a number is read as it was meant, or refused with the cause. Nothing is rounded.

import { digits, money } from "../base/format.js";
import { t } from "../texts/language.js";
import { mistake } from "./refusal.js";

/** The highest amount, in minor units. It is the largest round one that a node accepts. */
const CENTS_MAX = 9e15;

/** Digits, with or without decimals. */
const PLAIN = /^(?=.)(?<whole>\d*)(?:[.,](?<fraction>\d+))?$/;

/** Groups of thousands. The decimal mark differs from their separator. */
const GROUPED = /^(?<whole>[1-9]\d{0,2}(?<mark>[., '’])\d{3}(?:\k<mark>\d{3})*)(?:(?!\k<mark>)[.,](?<fraction>\d+))?$/;

/** One separator that may also group digits: `1,299`, `1.299`, or `10,0000` as in Chinese. */
const AMBIGUOUS_COMMA = /^[1-9]\d*,\d{3,}$/;
const AMBIGUOUS_POINT = /^[1-9]\d*\.\d{3}$/;

/**
 * Replaces what a Chinese keyboard or a spreadsheet writes with ASCII. Normalizing the whole text
 * would turn `10²` into 102.
 * @param {string} text
 */
export const halfWidth = (text) =>
  text
    .replace(/[！-～\s]/g, (character) => character.normalize("NFKC"))
    .replaceAll("。", ".")
    .replaceAll("−", "-");

/**
 * The number in the field `name` as a sign with digits, and decimals without trailing zeros. Throws
 * `tooPrecise` if it has more than `decimals` of them.
 * @type {(name: string, typed: string, decimals: number, tooPrecise: string) => [whole: string, fraction: string]}
 */
function parse(name, typed, decimals, tooPrecise) {
  const [, sign, text] = /^([+-]?)(.*)$/s.exec(halfWidth(typed)) ?? [];
  // Where there are no decimals, `1,299` has one meaning. It is also how the console shows counts.
  const isThousands = decimals === 0 && text.includes(",") && GROUPED.test(text);
  const parts = ((!isThousands && PLAIN.exec(text)) || GROUPED.exec(text))?.groups;
  if (!parts) throw mistake(name, t("mistake.not_a_number", { typed }));
  const fraction = (parts.fraction ?? "").replace(/0+$/, "");
  const [large, small] = [text.replace(/[.,]/, ""), text.replace(",", ".")];
  const ambiguous = mistake(name, t("mistake.ambiguous", { typed, large, small }));
  if (AMBIGUOUS_COMMA.test(text) && !isThousands) throw ambiguous;
  if (fraction.length > decimals) throw mistake(name, tooPrecise);
  // The form itself writes `1.299` for a currency with three decimals.
  if (AMBIGUOUS_POINT.test(text) && decimals !== 3) throw ambiguous;
  return [sign + (parts.whole.replace(/\D/g, "") || "0"), fraction];
}

/**
 * The amount in the field `name`, in minor units of the currency.
 * @type {(name: string, typed: string, currency: string) => number}
 */
export function centsIn(name, typed, currency) {
  const decimals = digits(currency);
  const [whole, fraction] = parse(name, typed, decimals, t("mistake.digits", { currency, digits: decimals }));
  const cents = Number(whole + fraction.padEnd(decimals, "0"));
  if (cents < 0) throw mistake(name, t("mistake.too_low", { min: 0 }));
  if (cents > CENTS_MAX) throw mistake(name, t("mistake.too_high", { max: money(CENTS_MAX, currency) }));
  // `-0` would be shown with its sign.
  return Math.abs(cents);
}

/** @type {(field: Field, typed: string) => number} */
function numberIn({ name, number: kind, min = 0, max = Number.MAX_SAFE_INTEGER }, typed) {
  const number = Number(parse(name, typed, kind === "whole" ? 0 : Infinity, t("cell.not_a_number")).join("."));
  if (number < min) throw mistake(name, t("mistake.too_low", { min }));
  if (number > Number(max)) throw mistake(name, t("mistake.too_high", { max }));
  return number;
}

/**
 * The values, with each count and duration in the form that `Number` reads. An amount depends on its
 * currency, so it is left to `centsIn`.
 * @type {(fields: Field[], typed: Values) => Values}
 */
export function withPlainNumbers(fields, typed) {
  const values = { ...typed };
  for (const field of fields.filter(({ number }) => number === "whole" || number === "decimal")) {
    const { name, required, value } = field;
    // For the browser, a space is enough to fill in a required field.
    if (required && !typed[name]) throw mistake(name, t("cell.missing"));
    // What the form has filled in itself is not ambiguous, such as 1.125 minutes.
    if (typed[name] && typed[name] !== String(value)) values[name] = String(numberIn(field, typed[name]));
  }
  return values;
}
