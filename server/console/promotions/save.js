// Saves the fields that somebody has edited in a form, which may have been open for a long time.
//
// Invariant: a field that the form has not changed keeps its value. If somebody else has changed one
// of the same fields meanwhile, nothing is saved.

import { Problem } from "../base/api.js";
import { objection } from "../parts/refusal.js";
import { t } from "../texts/language.js";
import { changeText } from "./audit.js";
import { hasTwoPrices } from "./cells.js";
import { readSame } from "./subject.js";

/**
 * @param {unknown} value
 * @returns {value is object}
 */
const isObject = (value) => value instanceof Object && !Array.isArray(value);

/** @type {(one: unknown, other: unknown) => boolean} */
const isSame = (one, other) => JSON.stringify(one ?? null) === JSON.stringify(other ?? null);

/**
 * The JSON Merge Patch (RFC 7396) from `before` to `after`. The node keeps every field that the
 * patch does not name, so terms that this form does not know survive a change.
 * @type {<T extends object>(before: T, after: T) => Partial<T>}
 */
export function mergePatch(before, after) {
  const [old, next] = [before, after].map((fields) => new Map(Object.entries(fields)));
  const patch = {};
  for (const name of new Set([...old.keys(), ...next.keys()])) {
    const [from, to] = [old.get(name) ?? null, next.get(name) ?? null];
    if (!isSame(from, to)) Reflect.set(patch, name, isObject(from) && isObject(to) ? mergePatch(from, to) : to);
  }
  return patch;
}

/**
 * The fields of `patch` that somebody else has set to another value between `opened` and `current`.
 * @type {(patch: unknown, opened: unknown, current: unknown, field?: string) => Schemas["AuditChange"][]}
 */
function conflicts(patch, opened, current, field = "") {
  if (patch === undefined || isSame(opened, current) || isSame(patch, current)) return [];
  if (!isObject(patch) && !isObject(opened) && !isObject(current))
    return [{ field, old: opened ?? null, new: current ?? null }];
  // Removing an object removes each of its fields.
  const names = Object.keys(patch ?? { ...Object(opened), ...Object(current) });
  return names.flatMap((name) => {
    const [own, old, now] = [patch, opened, current].map((fields) => Reflect.get(Object(fields), name));
    return conflicts(patch === null ? null : own, old, now, field ? `${field}.${name}` : name);
  });
}

/**
 * The promotion's terms as a form has them, where a single price has no original price.
 * @param {Editable} promotion
 */
export const asInForm = ({ price, hasOriginalPrice, ...others }) => ({
  ...others,
  price: price && { ...price, original_cents: hasOriginalPrice ? price.original_cents : null },
});

/** @type {(opened: Editable) => Promise<Editable>} */
async function readAgain(opened) {
  const current = await readSame(opened);
  const { price } = current;
  const keepsOriginal = opened.hasOriginalPrice && price?.original_cents === opened.price?.original_cents;
  return { ...current, hasOriginalPrice: Boolean(price && (hasTwoPrices(price) || keepsOriginal)) };
}

/**
 * Reads the promotion again, and fits the changes of a form to it. Throws if they conflict with what
 * somebody else has saved since the form was `opened`. The form's price has only its edited fields.
 * @type {(opened: Editable, changes: Terms) => Promise<{ current: Editable, changes: Terms }>}
 */
export async function rebase(opened, changes) {
  const current = await readAgain(opened);
  const [before, now] = [opened, current].map(asInForm);
  // A new end would reopen a sale that somebody has called off meanwhile.
  if (current.state === "ended") throw new Problem({ code: "ended" });
  // An amount makes sense only in the currency that it was entered for.
  const mixesCurrencies = changes.price && (changes.price.currency || now.price?.currency !== before.price?.currency);
  // A time makes sense only beside the other one, with which the form has shown the duration.
  const isMoved = "starts_at" in changes || "ends_at" in changes;
  const times = isMoved && { starts_at: before.starts_at, ends_at: before.ends_at };
  const found = conflicts({ ...times, ...changes, ...(mixesCurrencies && { price: null }) }, before, now);
  if (found.length > 0) {
    const [oldCurrency, currency] = [opened, current].map(({ price }) => price?.currency ?? "");
    const text = found.map((change) => changeText(change, currency, { oldCurrency })).join("; ");
    throw objection(t("change.conflict", { changes: text }));
  }
  return { current, changes: changes.price ? { ...changes, price: { ...now.price, ...changes.price } } : changes };
}
