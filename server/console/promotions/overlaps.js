// Finds the sales that offer a SKU at the same time from separate stock.

import { now } from "../base/time.js";
import { t } from "../texts/language.js";
import { byStart, findPromotions, isOpen, startOf } from "./find.js";

/** @typedef {Pick<Promotion, "promotion_id" | "sku_ids" | "pools" | "starts_at" | "ends_at">} Sale */

/** The most overlaps that a dialog names. */
const NAMED_MAX = 5;

/** @type {(one: Sale, other: Sale) => boolean} */
function sharesStock(one, other) {
  const [own, others] = [one, other].map(({ promotion_id, pools = [] }) => [promotion_id, ...pools]);
  return own.some((id) => others.includes(id));
}

/**
 * Those of these sales that overlap another one.
 * @param {Promotion[]} sales
 */
export function overlappingAmong(sales) {
  const offers = sales.toSorted(byStart).flatMap((sale) => sale.sku_ids.map((sku) => ({ sku, sale })));
  const found = new Set();
  for (const own of Map.groupBy(offers, ({ sku }) => sku).values()) {
    /** @type {Promotion[]} */
    let running = [];
    for (const { sale } of own) {
      running = running.filter(({ ends_at }) => !ends_at || ends_at > startOf(sale));
      for (const rival of running.filter((other) => !sharesStock(sale, other))) found.add(rival).add(sale);
      running.push(sale);
    }
  }
  return found;
}

/** @param {Sale} sale */
const startMs = ({ starts_at }) => Math.max(starts_at ? Date.parse(starts_at) : 0, now());

/** @param {Sale} sale */
const endMs = ({ ends_at }) => (ends_at ? Date.parse(ends_at) : Infinity);

/** @type {(one: Sale, other: Sale) => boolean} */
const overlaps = (one, other) =>
  one.sku_ids.some((sku) => other.sku_ids.includes(sku)) &&
  Math.max(startMs(one), startMs(other)) < Math.min(endMs(one), endMs(other)) &&
  !sharesStock(one, other);

/** @type {(sale: Sale, changes: Terms) => Sale} */
function changed(sale, changes) {
  const { sku_ids = sale.sku_ids, pools = sale.pools, starts_at = sale.starts_at, ends_at = sale.ends_at } = changes;
  return { promotion_id: sale.promotion_id, sku_ids, pools, starts_at, ends_at };
}

/**
 * The overlaps that changes add, as sentences. The promotions change together, so a slot may take the
 * time of another one that moves too.
 * @type {(promotions: Promotion[], changesOf: (promotion: Promotion) => Terms) => Promise<string[]>}
 */
export async function questionsAboutOverlaps(promotions, changesOf) {
  const own = promotions.map((one) => ({ before: changed(one, {}), after: changed(one, changesOf(one)) }));
  const moved = own.filter(({ before, after }) => JSON.stringify(before) !== JSON.stringify(after));
  const sales = moved
    .map(({ after }) => after)
    .filter((sale) => sale.sku_ids.length > 0 && startMs(sale) < endMs(sale));
  if (sales.length === 0) return [];

  // Without an end, the date is invalid and its text is null.
  const [from, to] = [Math.min(...sales.map(startMs)), Math.max(...sales.map(endMs))].map((ms) =>
    new Date(ms).toJSON(),
  );
  const ids = new Set(promotions.map(({ promotion_id }) => promotion_id));
  const others = await findPromotions({ from, to }, (one) => isOpen(one) && !ids.has(one.promotion_id));

  const all = [...own, ...others.map((one) => ({ before: one, after: one }))];
  const added = own.flatMap((one, at) =>
    all
      .slice(at + 1)
      .filter((other) => overlaps(one.after, other.after) && !overlaps(one.before, other.before))
      .map((other) => ({ id: one.after.promotion_id, other: other.after.promotion_id })),
  );
  return overlapTexts(added);
}

/**
 * One sentence for each of the first pairs of overlapping sales. A pair may be given in both directions.
 * @param {{ id: string, other: string }[]} pairs
 */
export function overlapTexts(pairs) {
  const unique = Map.groupBy(pairs, ({ id, other }) => [id, other].sort().join("\n"));
  const texts = [...unique.values()].map(([pair]) => t("question.overlaps_other", pair));

  const unnamed = texts.length - NAMED_MAX;
  return unnamed > 0 ? [...texts.slice(0, NAMED_MAX), t("question.more_overlaps", { count: unnamed })] : texts;
}
