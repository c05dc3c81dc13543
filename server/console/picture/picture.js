// The picture of a sale, or of all together: when it sold out, who came too late, who never paid,
// and four charts over the same time. The page keeps nothing of it: all is in one answer of a node.

import { api, Problem } from "../base/api.js";
import { element } from "../base/dom.js";
import { count, sum } from "../base/format.js";
import { linkTo } from "../base/place.js";
import { clockOf, dateOf, HOUR_MS, MINUTE_MS, now, span, time } from "../base/time.js";
import { paragraph, small, subheading, tiles } from "../parts/parts.js";
import { explain } from "../parts/refusal.js";
import { startOf } from "../promotions/find.js";
import { freeUnitsOf } from "../promotions/standing.js";
import { t, textIfKnown } from "../texts/language.js";
import { bars, curve } from "./chart.js";

/** Steps of a chart, at most: bars of a whole day can be seen, and each second of the rush. */
const STEPS = { whole: 120, part: 360 };

/** The rush: from before the first grab until after the last unit, or for so long at most. */
const RUSH_MS = { before: 10_000, after: 30_000, longest: 5 * MINUTE_MS };

/** A click on a chart shows so many of its steps to either side. */
const ZOOM_STEPS = 5;

/** @typedef {"whole" | "sales" | "rush" | "hour" | "minutes"} Range */

/**
 * A refusal is returned, not thrown: a sale can be seen and stopped without its picture.
 * @type {(whole: Query, place: Place, signal: AbortSignal) => Promise<Timeline | Problem>}
 */
export async function loadPicture(whole, place, signal) {
  try {
    const part = await timesOf(whole, place, signal);
    return await api.timeline({ ...whole, ...part, steps: part.from ? STEPS.part : STEPS.whole }, signal);
  } catch (thrown) {
    return Problem.of(thrown);
  }
}

/**
 * The timelines of a member's pools while the member was on sale. The node counts a sell-out of a pool, and
 * the grabs that it then refuses, only for the pool.
 * @type {(member: Promotion, place: Place, signal: AbortSignal) => Promise<Timeline[]>}
 */
export async function loadPoolPictures(member, place, signal) {
  const { promotion_id, pools = [], ends_at } = member;
  if (pools.length === 0) return [];

  const part = await timesOf({ promotion_id }, place, signal).catch(() => /** @type {Query} */ ({}));
  const from = Math.max(Date.parse(startOf(member)), Date.parse(String(part.from)) || 0);
  const to = Math.min(...[ends_at, part.to].map((at) => Date.parse(String(at)) || Infinity), now());
  if (from >= to) return [];

  /** @param {string} pool */
  const read = (pool) => api.timeline({ promotion_id: pool, ...between(from, to), steps: STEPS.part }, signal);
  const results = await Promise.allSettled(pools.map(read));
  return results.flatMap((result) => (result.status === "fulfilled" ? result.value : []));
}

/** @type {(whole: Query, place: Place, signal: AbortSignal) => Promise<Query>} */
async function timesOf(whole, { range, from, to }, signal) {
  if (from && to) return { from, to };
  // From a whole step, or the first bar would shrink while one looks.
  if (range === "hour") return between(Math.ceil(now() / 10_000) * 10_000 - HOUR_MS, now());
  if (range === "minutes") return between(now() - 5 * MINUTE_MS, now());
  if (range === "sales") return timesOfSales(whole, signal);
  if (range !== "rush") return {};
  const { first_granted_at, sold_out_at } = await api.timeline({ ...whole, steps: 2 }, signal);
  if (!first_granted_at) return {};
  const first = Date.parse(first_granted_at);
  const last = sold_out_at ? Date.parse(sold_out_at) + RUSH_MS.after : Infinity;
  return between(first - RUSH_MS.before, Math.min(last, first + RUSH_MS.longest, now()));
}

/**
 * From the first to the last step of `whole` in which units were granted, paid or returned.
 * @type {(whole: Query, signal: AbortSignal) => Promise<Query>}
 */
async function timesOfSales(whole, signal) {
  const { from, step_ms, steps } = await api.timeline({ ...whole, steps: STEPS.part }, signal);
  const isBusy = steps.granted.map((units, at) => units > 0 || ENDINGS.some((name) => (steps[name]?.[at] ?? 0) > 0));
  if (!from || !isBusy.includes(true)) return {};
  const [start, end] = [isBusy.indexOf(true), isBusy.lastIndexOf(true) + 1].map(
    (at) => Date.parse(from) + at * step_ms,
  );
  // The first and the last step may reach beyond `whole`.
  return between(Math.max(start, Date.parse(String(whole.from))), Math.min(end, Date.parse(String(whole.to))));
}

/** @type {(from: number, to: number) => Query} */
const between = (from, to) => ({ from: new Date(from).toJSON(), to: new Date(to).toJSON() });

/** @typedef {{ promotion: Promotion, pools: Timeline[] }} Sale The promotion of a timeline, with its pools. */

/** @type {(timeline: Timeline | Problem, place: Place, ranges: Range[], sale?: Sale) => Child} */
export function picture(timeline, { view, range = "whole", from, to, ...shown }, ranges, sale) {
  const links = ranges.map((name) =>
    element(
      "a",
      { href: linkTo(view, { ...shown, range: name }), "aria-current": !from && name === range && "true" },
      t(`range.${name}`),
    ),
  );
  /** @param {Child} [times] */
  const top = (times) => subheading([t("picture.title"), " ", small(times)], element("nav", {}, links));

  if (timeline instanceof Problem) return [top(), explain(timeline)];
  if (!timeline.from || !timeline.to)
    return [top(), paragraph("panel note", t(sale?.promotion.granted ? "picture.unrecorded" : "picture.nothing"))];

  const { step_ms: stepMs, steps, missing_nodes } = timeline;
  /** @param {number} at */
  const zoom = (at) =>
    location.assign(
      linkTo(view, { ...shown, ...between(at - ZOOM_STEPS * stepMs, Math.min(at + ZOOM_STEPS * stepMs, now())) }),
    );
  const axis = { from: Date.parse(timeline.from), stepMs, steps: steps.orders.length, zoom: stepMs > 1000 && zoom };
  const until = dateOf(timeline.to) === dateOf(timeline.from) ? clockOf(timeline.to) : time(timeline.to);

  return [
    top(`${time(timeline.from)} – ${until}`),
    missing_nodes.length > 0 && paragraph("notice warning", t("picture.missing", { nodes: missing_nodes.join(", ") })),
    answers(timeline, sale),
    charts(steps, axis),
  ];
}

/**
 * When a sale or one of its pools first sold out.
 * @type {(timeline: Timeline, sale: Sale) => [name: string, value: Child, note: string]}
 */
function sellOut(timeline, { promotion, pools }) {
  const name = t("picture.first_sold_out");
  const hasUnits = freeUnitsOf(promotion) > 0;

  const [first] = [timeline, ...pools]
    .flatMap(({ promotion_id, sold_out_at }) => (sold_out_at ? { promotion_id, at: sold_out_at } : []))
    .sort((one, other) => one.at.localeCompare(other.at));
  // The timeline has only the sell-outs in which an order took the last unit.
  if (!first) return [name, "–", t(hasUnits ? "picture.not_sold_out" : "picture.emptied")];

  const { promotion_id: pool, at } = first;
  const clock = element("time", { datetime: at }, clockOf(at), " ", small(dateOf(at)));
  const tookMs = Date.parse(at) - Date.parse(timeline.first_granted_at ?? at);
  const how =
    pool === promotion.promotion_id ? t("picture.took", { span: span(tookMs) }) : t("picture.pool_sold_out", { pool });

  return [name, clock, hasUnits ? t("picture.restocked", { how }) : how];
}

/**
 * What is asked next morning.
 * @type {(timeline: Timeline, sale?: Sale) => Node}
 */
function answers(timeline, sale) {
  const { totals, missing_nodes } = timeline;
  /** @param {number} grabs */
  const withRefused = (grabs) => (missing_nodes.length > 0 ? "≥ " : "") + count(grabs);
  const refused = sum(Object.values(totals.refused));

  /** @param {Timeline} one */
  const tooLate = ({ totals: { refused } }) => (refused.sold_out ?? 0) + (refused.ended ?? 0);
  const inPools = sum(sale?.pools.map(tooLate) ?? []);
  const missed = inPools > 0 ? t("picture.too_late_in_pools", { count: inPools }) : t("picture.too_late_means");

  // More may be granted than there ever were, which must not look like overselling.
  const back = totals.expired + totals.cancelled + totals.refunded + (totals.exchanged ?? 0);

  return tiles([
    sale
      ? sellOut(timeline, sale)
      : [t("picture.grabs"), withRefused(totals.orders + refused), t("picture.grabs_means")],
    [t("picture.granted"), count(totals.granted), t("picture.granted_means", { back })],
    [t("picture.too_late"), withRefused(tooLate(timeline) + inPools), missed],
    [t("picture.never_paid"), count(totals.expired), t("picture.never_paid_means")],
  ]);
}

const ENDINGS = /** @type {const} */ (["confirmed", "expired", "cancelled", "refunded", "exchanged"]);

/** @type {(steps: Timeline["steps"], axis: import("./chart.js").Axis) => Node} */
function charts(steps, axis) {
  /** @type {(name: string, values: number[]) => import("./chart.js").Series} */
  const series = (name, values) => ({ name, label: textIfKnown(`series.${name}`) ?? name, values });
  const [left, taken, ...back] = [steps.remaining, steps.granted, steps.expired, steps.cancelled, steps.refunded].map(
    ([first = 0]) => first,
  );
  // A sale may be over within its first step: the curve begins with what there was before.
  const before = left + taken - sum(back) - (steps.exchanged?.[0] ?? 0);

  const refusals = Object.entries(steps.refused).map(([reason, values]) => series(reason, values));
  return element(
    "div",
    { class: "charts" },
    curve(t("counter.remaining"), series("remaining", steps.remaining), Math.max(before, 0), axis),
    bars(t("chart.granted"), [series("orders", steps.orders)], axis),
    bars(t("chart.refused"), refusals, axis),
    bars(
      t("chart.endings"),
      ENDINGS.flatMap((name) => (steps[name] ? [series(name, steps[name])] : [])),
      axis,
    ),
    steps.waiting && bars(t("chart.waiting"), [series("waiting", steps.waiting)], axis),
  );
}
