// The purchase limits of a promotion and the options of its waiting list, as form fields and as
// facts. They follow from the table of fields, so a new one needs no change here.

import { count } from "../base/format.js";
import { HOUR_MS, span } from "../base/time.js";
import { pairsIn } from "../parts/fields.js";
import { halfWidth } from "../parts/numbers.js";
import { mistake } from "../parts/refusal.js";
import { FIELDS } from "../texts/fields.js";
import { t, textIfKnown } from "../texts/language.js";

const LIMITS = FIELDS.filter(({ path }) => path.startsWith("limits."));

const LIST_OPTIONS = FIELDS.filter(({ path }) => path.startsWith("waiting_list.") && path !== "waiting_list.max");

/** The checkboxes that are ticked unless a promotion says otherwise. */
const ON_BY_DEFAULT = ["limits.count_waiting"];

/** @param {PromotionField} field */
const keyOf = ({ path }) => path.split(".")[1];

/** The limits that every form and page shows, also when they are not set. */
export const BASIC_LIMITS = /** @type {const} */ (["per_pin", "per_order", "per_ip"]);

/** The names of all other limits. */
export const OTHER_LIMITS = LIMITS.map(({ name }) => name).filter((name) => BASIC_LIMITS.every((own) => own !== name));

/** @type {(settings: Maybe<object>, field: PromotionField) => unknown} */
const valueIn = (settings, field) => Reflect.get(settings ?? {}, keyOf(field));

/** @param {unknown} limits */
const keyLimitsText = (limits) =>
  Object.entries(limits ?? {})
    .map(([name, units]) => `${name}=${units}`)
    .join(", ");

/** @type {(names: readonly string[]) => PromotionField[]} */
const named = (names) => LIMITS.filter(({ name }) => names.includes(name));

/** @type {(names: readonly string[], limits: Terms["limits"]) => Field[]} */
export const limitFields = (names, limits) => inputs(named(names), limits);

/** @param {Terms["waiting_list"]} list */
export const listOptionFields = (list) => inputs(LIST_OPTIONS, list);

/** @type {(fields: PromotionField[], settings: Maybe<object>) => Field[]} */
const inputs = (fields, settings) =>
  fields.map((field) => {
    const { name, path, input, min, max = 0 } = field;
    const value = valueIn(settings, field);
    const common = { name: path, label: t(`field.${name}`), hint: textIfKnown(`field_hint.${name}`) };
    if (input === "checkbox") return { ...common, type: "checkbox", checked: value ?? ON_BY_DEFAULT.includes(path) };
    if (input === "key_limits") return { ...common, value: keyLimitsText(value) };
    if (input !== "duration") return { ...common, number: "whole", min, max, value };
    const hours = { max: max / HOUR_MS, value: value && Number(value) / HOUR_MS };
    return { ...common, label: t("form.in_hours", common), number: "decimal", ...hours };
  });

/**
 * The limits as the API takes them. An empty field is null.
 * @type {(values: Values) => Schemas["Limits"]}
 */
export const limitsOf = (values) => settingsOf(LIMITS, values);

/** @param {Values} values */
export const listOptionsOf = (values) => settingsOf(LIST_OPTIONS, values);

/** @type {(fields: PromotionField[], values: Values) => object} */
const settingsOf = (fields, values) =>
  Object.fromEntries(fields.map((field) => [keyOf(field), parse(field, values[field.path])]));

/** @type {(field: PromotionField, text: string) => unknown} */
function parse({ path, input }, text) {
  if (input === "checkbox") return Boolean(text) === ON_BY_DEFAULT.includes(path) ? null : Boolean(text);
  if (!text) return null;
  if (input === "duration") return Math.round(Number(text) * HOUR_MS);
  if (input !== "key_limits") return Number(text);
  const wrong = mistake(path, t("cell.not_key_limits"));
  const pairs = pairsIn(text, wrong).map(([name, units]) => [name, halfWidth(units)]);
  if (pairs.some(([, units]) => !/^[1-9]\d*$/.test(units))) throw wrong;
  return pairs.length > 0 ? Object.fromEntries(pairs.map(([name, units]) => [name, Number(units)])) : null;
}

/**
 * Those of the other limits that are set.
 * @type {(limits: Terms["limits"], names?: string[]) => [string, Child][]}
 */
export const limitFacts = (limits, names = OTHER_LIMITS) => factsOf(named(names), limits);

/** @param {Terms["waiting_list"]} list */
export const listOptionFacts = (list) => factsOf(LIST_OPTIONS, list);

/** @type {(fields: PromotionField[], settings: Maybe<object>) => [string, Child][]} */
const factsOf = (fields, settings) =>
  fields.map((field) => [t(`field.${field.name}`), factText(field, valueIn(settings, field))]);

/** @type {(field: PromotionField, value: unknown) => string | null} */
function factText({ path, input }, value) {
  if (value === false && ON_BY_DEFAULT.includes(path)) return t("word.no");
  if (!value) return null;
  if (input === "checkbox") return t("word.yes");
  if (input === "key_limits") return keyLimitsText(value);
  return input === "duration" ? span(Number(value)) : count(Number(value));
}
