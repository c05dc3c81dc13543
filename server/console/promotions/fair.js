// The terms of fair sales: waiting list, draw, pools, and limits by key and period. This file has
// their form fields, and their facts and counters on the page of a promotion.

import { element } from "../base/dom.js";
import { count, namesIn, toNumber } from "../base/format.js";
import { fromField, HOUR_MS, span } from "../base/time.js";
import { pairsIn, timeField } from "../parts/fields.js";
import { link, momentAndHowFar } from "../parts/parts.js";
import { mistake } from "../parts/refusal.js";
import { t } from "../texts/language.js";

/** @param {Terms["limits"]} limits */
const keyLimitsText = (limits) =>
  Object.entries(limits?.per_key ?? {})
    .map(([name, units]) => `${name}=${units}`)
    .join(", ");

/**
 * The fields of a new promotion, or those of `existing` that can still change.
 * @type {(terms: Terms, existing?: Promotion) => Fieldset}
 */
export function fairFields({ waiting_list, draw, pools, limits }, existing) {
  const mayDraw = !existing || (existing.draw && !existing.draw.seed);
  const mayPool = !existing || (existing.granted === 0 && !existing.waiting);
  const fields = [
    {
      name: "waiting_list",
      label: t("field.waiting_list"),
      type: "number",
      min: 1,
      max: 10_000_000,
      value: waiting_list?.max,
      hint: t("hint.waiting_list"),
    },
    // An existing draw can be moved, but not removed.
    mayDraw && timeField("draw.at", t("field.draw_at"), draw?.at, existing ? undefined : t("hint.draw")),
    mayPool && {
      name: "pools",
      label: t("field.pools"),
      value: pools?.join(", "),
      placeholder: t("hint.commas"),
      hint: t("hint.pools"),
    },
    { name: "limits.per_key", label: t("field.per_key"), value: keyLimitsText(limits), hint: t("hint.per_key") },
    {
      name: "limits.period_ms",
      label: t("terms.period_hours"),
      type: "number",
      min: 0,
      max: 3650 * 24,
      step: "any",
      value: limits?.period_ms && limits.period_ms / HOUR_MS,
      hint: t("hint.period"),
    },
  ].filter((field) => typeof field === "object");
  return { legend: t("form.fair"), folded: true, open: fields.some(({ value }) => value), fields };
}

/**
 * A term whose field the form lacks is undefined.
 * @param {Values} values
 */
export function fairTermsOf({ waiting_list: max, "draw.at": draw, pools }) {
  const at = fromField(draw);
  if (at && !max) throw mistake("waiting_list", t("mistake.draw_needs_list"));
  return {
    waiting_list: max ? { max: Number(max) } : null,
    draw: at ? { at } : undefined,
    pools: pools === undefined ? undefined : namesIn(pools),
  };
}

/** @param {Values} values */
export function fairLimitsOf(values) {
  const wrong = mistake("limits.per_key", t("cell.not_key_limits"));
  const pairs = pairsIn(values["limits.per_key"], wrong);
  if (pairs.some(([, units]) => !/^[1-9]\d*$/.test(units))) throw wrong;
  const hours = toNumber(values["limits.period_ms"]);
  return {
    per_key: pairs.length > 0 ? Object.fromEntries(pairs.map(([name, units]) => [name, Number(units)])) : null,
    period_ms: hours && Math.round(hours * HOUR_MS),
  };
}

/** @type {(promotion: Promotion) => [name: string, value: string, note: string][]} */
export function fairTiles({ pools, available, waiting = 0, waiting_list }) {
  /** @type {ReturnType<typeof fairTiles>} */
  const tiles = [];
  if (pools?.length) tiles.push([t("counter.available"), count(available), t("counter.available_means")]);
  if (waiting_list) tiles.push([t("counter.waiting"), count(waiting), t("counter.waiting_means", waiting_list)]);
  return tiles;
}

/** @type {(promotion: Promotion) => [string, Child][]} */
export const fairFacts = ({ limits, pools, draw }) => [
  [t("field.unpaid_counts_cancels"), limits.unpaid_counts_cancels && t("word.yes")],
  [t("field.per_key"), keyLimitsText(limits)],
  [t("field.limit_period"), limits.period_ms ? span(limits.period_ms) : null],
  [t("field.pools"), pools?.length ? pools.map((id, at) => [at > 0 && ", ", link(id, "promotion", { id })]) : null],
  [t("field.draw_at"), draw && momentAndHowFar(draw.at)],
  [t("draw.commitment"), draw && element("code", { class: "hash" }, draw.commitment)],
  [t("draw.seed"), draw && (draw.seed ? element("code", { class: "hash" }, draw.seed) : t("draw.secret"))],
];
