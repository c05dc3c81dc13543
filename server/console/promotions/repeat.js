// Repeats a duplicate on every day of a range, in one or more time slots.
//
// Invariant: the days, slots and IDs are those of a spreadsheet row, because the node reads them as one.

import { api, Problem } from "../base/api.js";
import { clockOf, DAY_MS, dateOf, now, span, time, ZONE } from "../base/time.js";
import { strong } from "../parts/parts.js";
import { mistake } from "../parts/refusal.js";
import { sentences, t, textIfKnown } from "../texts/language.js";
import { isOpen, readPromotions } from "./find.js";

const PREVIEW_WITHIN_MS = 8000;

/** The number of promotions in one request. */
const AT_ONCE = 200;

/** Stands for the ID in the row, so that no ID needs quoting. */
const PLACEHOLDER = "x";

/** The end of the ID that the pool of shared slots gets. */
const POOL_OF_SLOTS = /-\d{8}-\d{4,6}-pool$/;

/** @returns {Fieldset} */
export const repeatFields = () => ({
  legend: t("repeat.title"),
  fields: [
    { name: "repeat_until", label: t("repeat.until"), type: "date", max: "2499-12-30", hint: t("repeat.until_hint") },
    {
      name: "repeat_slots",
      label: t("repeat.slots"),
      placeholder: "10:00-12:00, 20:00-22:00",
      hint: t("repeat.slots_hint"),
    },
    { name: "repeat_shared", label: t("repeat.shared"), type: "checkbox" },
  ],
});

/** @param {Values} values */
export const isRepeated = (values) => Boolean(values.repeat_until || values.repeat_slots);

/**
 * The slot of the promotion's own start and end.
 * @type {(start: string, end: Maybe<string>) => string}
 */
function ownSlot(start, end) {
  if (!end || Date.parse(end) - Date.parse(start) > DAY_MS) throw mistake("repeat_slots", t("repeat.needs_slots"));
  return `${clockOf(start)}-${clockOf(end)}`;
}

/**
 * One promotion for each day and slot, their pool if they share one, and the number of slots that the clocks skip.
 * @type {(promotion: NewPromotion, values: Values) =>
 *   Promise<{ pools: NewPromotion[], slots: NewPromotion[], skipped: number }>}
 */
export async function repeated(promotion, values) {
  const { promotion_id: id, quantity, title, starts_at, ends_at, draw } = promotion;
  if (!starts_at) throw mistake("starts_at", t("repeat.needs_start"));
  if (draw) throw mistake("draw.at", t("repeat.no_draw"));

  const times = (values.repeat_slots || ownSlot(starts_at, ends_at)).replaceAll('"', "");
  const cells = [PLACEHOLDER, quantity, dateOf(starts_at), values.repeat_until, `"${times}"`];
  const file = new Blob([`id,quantity,start_date,end_date,starts_at\n${cells.join(",")}\n`]);
  const query = { time_zone: ZONE, slots: values.repeat_shared ? "shared" : "each" };
  const { rows, skipped_slots = 0 } = await api.previewSheet(query, file, AbortSignal.timeout(PREVIEW_WITHIN_MS));

  /** @param {string} name */
  const ownId = (name) => id + name.slice(PLACEHOLDER.length);
  // The pool of earlier slots ends with them, and would keep the new slots from selling.
  const ownPools = (promotion.pools ?? []).filter((pool) => !POOL_OF_SLOTS.test(pool));
  const all = rows.map(({ promotion: read, problems: [problem], is_pool }) => {
    if (!read) throw problemOf(problem);
    const pools = [...ownPools, ...(read.pools ?? []).map(ownId)];
    const own = { ...read, promotion_id: ownId(read.promotion_id) };
    return is_pool ? { ...own, title } : { ...promotion, ...own, pools };
  });

  const slots = all.filter((_, at) => !rows[at].is_pool);

  // The slots replace the entered end, so its later days would be left out.
  const hasLaterEnd = ends_at && slots.every((slot) => dateOf(slot.ends_at ?? ends_at) < dateOf(ends_at));
  if (hasLaterEnd && !values.repeat_until)
    throw mistake("repeat_until", t("repeat.needs_until", { date: dateOf(ends_at) }));

  return { pools: all.filter((_, at) => rows[at].is_pool), slots, skipped: skipped_slots };
}

/** @param {NewPromotion} slot */
const isOvernight = ({ starts_at, ends_at }) =>
  starts_at && ends_at && dateOf(Date.parse(ends_at) - 1) > dateOf(starts_at);

/**
 * The node moves a time that the clocks skip to the moment at which they go forward.
 * @param {NewPromotion} slot
 */
const mayBeMoved = ({ starts_at, ends_at }) =>
  [starts_at, ends_at]
    .map((at) => Date.parse(at ?? ""))
    .some((ms) => new Date(ms).getTimezoneOffset() < new Date(ms - 1).getTimezoneOffset());

/** @param {NewPromotion} slot */
function aboutOvernight({ starts_at, ends_at }) {
  const [from, to] = [starts_at, ends_at].map((at) => Date.parse(at ?? ""));
  return t("repeat.overnight", { from: clockOf(from), to: clockOf(to), span: span(to - from) });
}

/**
 * How many sales a repeat creates, and when. One wrong month makes hundreds of them.
 * @type {(slots: NewPromotion[], skipped: number) => Question[]}
 */
export function questionsAboutSlots(slots, skipped) {
  const starts = slots.map(({ starts_at }) => time(starts_at)).sort();
  const ends = slots.map(({ ends_at }) => time(ends_at)).sort();
  const size = t("repeat.size", { count: slots.length, from: starts[0], to: ends.at(-1) });
  const spans = new Set(slots.map((slot) => span(Date.parse(slot.ends_at ?? "") - Date.parse(slot.starts_at ?? ""))));
  const durations = t("word.named", { name: t("terms.duration"), text: [...spans].join(" / ") });

  const overnight = slots.filter(isOvernight).slice(0, 1).map(aboutOvernight);
  const moved = slots
    .filter(mayBeMoved)
    .map(({ starts_at, ends_at }) => t("repeat.skipped_time", { from: time(starts_at), to: time(ends_at) }));
  const leftOut = skipped > 0 ? [t("sheet.skipped_slots", { count: skipped })] : [];

  return [sentences(size, durations), ...overnight, ...moved, ...leftOut].map((text) => strong(text));
}

/** @param {Schemas["SheetProblem"]} problem */
const problemOf = ({ code, heading, detail }) =>
  heading === "end_date"
    ? mistake("repeat_until", t("repeat.invalid_until"))
    : mistake(
        "repeat_slots",
        code === "not_a_time" ? t("repeat.invalid_slots") : (textIfKnown(`cell.${code}`) ?? detail),
      );

/**
 * Those of the promotions that do not exist yet. Throws if a dry run refuses one.
 * @param {NewPromotion[]} promotions
 */
export async function findNew(promotions) {
  const checked = await importAll(promotions, true);
  const { existing = [], added = [] } = Object.groupBy(promotions, ({ promotion_id }) =>
    checked.get(promotion_id) === "exists" ? "existing" : "added",
  );

  await checkExisting(existing);
  return added;
}

/**
 * Creates the promotions in order, unless a dry run refuses one. It is safe to repeat this. Returns the IDs
 * of those that are new.
 * @param {NewPromotion[]} promotions
 */
export async function createAll(promotions) {
  await findNew(promotions);

  const outcomes = await importAll(promotions, false);
  return new Set([...outcomes].flatMap(([id, outcome]) => (outcome === "created" ? id : [])));
}

/**
 * The ID that is taken is that of a slot, not the one in the form.
 * @param {Schemas["Problem"]} told
 */
const refusalOf = (told) =>
  told.code === "promotion_exists"
    ? mistake("promotion_id", t("repeat.differs", { id: told.promotion_id }))
    : new Problem(told);

/**
 * The outcome of each promotion, by ID. Throws if the node refuses one.
 * @type {(promotions: NewPromotion[], dry_run: boolean) => Promise<Map<string, string>>}
 */
async function importAll(promotions, dry_run) {
  const outcomes = new Map();

  for (let at = 0; at < promotions.length; at += AT_ONCE) {
    // Each request also has the first promotion, which may be the pool that the others name.
    const part = new Set([promotions[0], ...promotions.slice(at, at + AT_ONCE)]);
    const lines = new Blob([...part].map((promotion) => `${JSON.stringify(promotion)}\n`));

    for (const result of await api.importPromotions(lines, { dry_run })) {
      if ("code" in result) throw refusalOf(result);
      if (!outcomes.has(result.promotion_id)) outcomes.set(result.promotion_id, result.outcome);
    }
  }
  return outcomes;
}

/**
 * Throws unless these promotions still sell in their slots. For the node, one that staff have moved or called
 * off exists all the same.
 * @param {NewPromotion[]} promotions
 */
async function checkExisting(promotions) {
  const live = await readPromotions(promotions.map(({ promotion_id }) => promotion_id));

  /** @param {Terms} terms */
  const slotOf = ({ starts_at, ends_at }) => [starts_at, ends_at].map(time).join();
  const taken = promotions.filter((promotion) => {
    const existing = live.get(promotion.promotion_id);
    const isOver = Date.parse(promotion.ends_at ?? "") <= now();
    return existing && (slotOf(existing) !== slotOf(promotion) || !(isOpen(existing) || isOver));
  });

  if (taken.length > 0)
    throw mistake("promotion_id", t("repeat.taken", { id: taken[0].promotion_id, count: taken.length }));
}
