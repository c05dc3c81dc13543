// Warnings about terms that are valid but probably a mistake.
//
// Invariant: before a form is saved, its warnings come from the node's preview of an import.

import { api, Problem } from "../base/api.js";
import { money } from "../base/format.js";
import { now, time } from "../base/time.js";
import { t, textIfKnown } from "../texts/language.js";
import { isOpen } from "./find.js";
import { overlappingAmong, overlapTexts, questionsAboutOverlaps } from "./overlaps.js";

const PREVIEW_WITHIN_MS = 4000;

/** A sale price is implausible if the original price is more than this many times as high. */
const DISCOUNT_FACTOR_MAX = 20;

/** With these codes, the node has not checked a promotion. */
const UNCHECKED = ["unavailable", "overloaded"];

/** These warnings name no sale, so a form lists the row's `overlaps` instead. */
const ABOUT_OVERLAPS = ["overlaps", "new_overlap"];

/**
 * The warnings that a page can show without a request. Absent terms give none.
 * @param {Terms} terms
 */
export function doubtsOf({ starts_at, price, limits }) {
  /** @type {("starts_at_once" | "started_in_the_past" | "price_above_original" | "no_limit_per_pin")[]} */
  const doubts = [];
  if (starts_at === null) doubts.push("starts_at_once");
  if (starts_at && Date.parse(starts_at) <= now()) doubts.push("started_in_the_past");
  if (price && price.promotion_cents > (price.original_cents ?? Infinity)) doubts.push("price_above_original");
  if (limits?.per_pin === null) doubts.push("no_limit_per_pin");
  return doubts;
}

/**
 * The likely mistakes of the scheduled and running sales, by ID. A pool has none, and its limit
 * protects its members.
 * @type {(promotions: Promotion[]) => Map<string, Doubt[]>}
 */
export function doubtsOfSales(promotions) {
  const pools = new Set(promotions.flatMap(({ pools = [] }) => pools));
  const limited = new Set(promotions.filter(({ limits }) => limits.per_pin).map(({ promotion_id }) => promotion_id));
  const sales = promotions.filter((one) => isOpen(one) && !pools.has(one.promotion_id));
  const overlapping = overlappingAmong(sales);
  /** @param {Promotion} sale */
  const doubtsOfSale = (sale) => {
    const { price, limits } = sale;
    /** @type {Doubt[]} */
    const doubts = doubtsOf({ price, limits: sale.pools?.some((id) => limited.has(id)) ? undefined : limits });
    if (price && price.promotion_cents * DISCOUNT_FACTOR_MAX < Math.max(price.original_cents, 1))
      doubts.push("price_near_zero");
    if (overlapping.has(sale)) doubts.push("overlaps");
    return doubts;
  };
  return new Map(sales.map((sale) => [sale.promotion_id, doubtsOfSale(sale)]));
}

/**
 * The rows of a preview of these promotions. A refused promotion has no warnings, because saving it
 * reports the error. Null if the node is too busy, which must not block an urgent change.
 * @param {object[]} promotions
 */
async function previewRows(promotions) {
  const lines = new Blob([promotions.map((promotion) => JSON.stringify(promotion)).join("\n")]);
  try {
    const { rows } = await api.previewSheet({}, lines, AbortSignal.timeout(PREVIEW_WITHIN_MS));
    const isChecked = rows.every(({ problems }) => problems.every(({ code }) => !UNCHECKED.includes(code)));
    return isChecked ? rows : null;
  } catch (thrown) {
    if (Problem.of(thrown).isAboutToken) throw thrown;
    return null;
  }
}

/**
 * It has no relative time, because a warning that changes must be confirmed again.
 * @type {(doubt: Doubt, terms: Terms) => string}
 */
function question(doubt, { starts_at, price }) {
  const fillings = {
    time: time(starts_at),
    sale: price && money(price.promotion_cents, price.currency),
    usual: price && money(price.original_cents ?? price.promotion_cents, price.currency),
  };
  return textIfKnown(`question.${doubt}`, fillings) ?? t(`doubt.${doubt}`);
}

/** @param {Schemas["PoolWarning"]} warning */
export const poolText = ({ pool, code }) => t(`pool.${code}`, { pool });

/**
 * The warnings about new promotions, as sentences.
 * @param {NewPromotion[]} promotions
 * @param {NewPromotion[]} newPools The pools that are created with them.
 */
export async function questionsAboutNew(promotions, newPools = []) {
  const rows = await previewRows([...promotions, ...newPools]);
  if (!rows) return [t("question.unchecked")];
  const questions = promotions.flatMap((promotion, at) => [
    ...(rows[at].pool_warnings ?? []).map(poolText),
    ...rows[at].warnings.filter((doubt) => !ABOUT_OVERLAPS.includes(doubt)).map((doubt) => question(doubt, promotion)),
    ...(promotion.ends_at ? [] : [t("question.no_end")]),
  ]);
  const overlaps = promotions.flatMap(({ promotion_id: id }, at) =>
    (rows[at].overlaps ?? []).map((other) => ({ id, other })),
  );
  return [...new Set(questions), ...overlapTexts(overlaps)];
}

/**
 * The warnings that changes add to existing promotions. The node previews each promotion before and
 * after its change, as if both were new. So it cannot tell overlaps: each would overlap itself.
 * @type {(promotions: Promotion[], changesOf: (promotion: Promotion) => Terms) => Promise<string[]>}
 */
export async function questionsAboutChanges(promotions, changesOf) {
  const unusedId = `preview-${Math.random()}`;
  // A pool may change with its members, so they then name its changed version.
  const changedIds = new Map(promotions.map(({ promotion_id }, at) => [promotion_id, `${unusedId}-${at}`]));
  const realIds = new Map([...changedIds].map(([real, changed]) => [changed, real]));

  const versions = promotions.flatMap((promotion, at) => {
    const { original, added, starts_at, ends_at, price, limits, pools } = promotion;
    const before = { quantity: original + added, starts_at, ends_at, price, limits, pools };
    const changes = changesOf(promotion);
    const after = { ...before, ...changes, limits: { ...limits, ...changes.limits } };
    // These terms have no warnings here, and a new promotion could be refused for them.
    const omitted = { draw: undefined, rate: undefined, waiting_list: undefined, sku_ids: undefined };
    const changedPools = (changes.pools ?? pools)?.map((id) => changedIds.get(id) ?? id);
    return [
      { ...before, promotion_id: `${unusedId}-${at}-before` },
      { ...after, ...omitted, pools: changedPools, promotion_id: `${unusedId}-${at}` },
    ];
  });

  const [rows, overlaps] = await Promise.all([
    previewRows(versions),
    questionsAboutOverlaps(promotions, changesOf).catch(() => null),
  ]);
  if (!rows || !overlaps) return [t("question.unchecked")];
  const aboutPools = rows.map(({ pool_warnings = [] }) =>
    pool_warnings.map(({ pool, code }) => poolText({ pool: realIds.get(pool) ?? pool, code })),
  );

  const added = promotions.flatMap((_, at) => {
    const [before, after] = rows.slice(2 * at, 2 * at + 2).map(({ warnings }) => warnings);
    const [poolsBefore, poolsAfter] = aboutPools.slice(2 * at);
    const [old, terms] = versions.slice(2 * at);

    // A price of 0 is another mistake than a low one.
    const becomesFree = terms.price?.promotion_cents === 0 && old.price?.promotion_cents !== 0;
    /** @type {Doubt[]} */
    const doubts = after.filter((doubt) => !before.includes(doubt) || (becomesFree && doubt === "price_near_zero"));
    if (old.ends_at && !terms.ends_at) doubts.push("no_end");

    return [
      ...poolsAfter.filter((text) => !poolsBefore.includes(text)),
      ...doubts.map((doubt) => question(doubt, terms)),
    ];
  });

  return [...new Set(added), ...overlaps];
}

/**
 * The message that a promotion was saved, followed by the warnings in the node's response.
 * @type {(done: string, saved: Promotion) => string}
 */
export function withWarnings(done, { warnings = [], pool_warnings = [] }) {
  const doubts = warnings.map((code) => textIfKnown(`doubt.${code}`) ?? code);
  const text = [...doubts, ...pool_warnings.map(poolText)].join(" · ");
  return text ? t("doubt.after_saving", { done, text }) : done;
}
