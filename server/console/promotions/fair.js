// The terms of fair sales: waiting list, draw, pools, and further limits. This file has their form
// fields, and their facts and counters on the page of a promotion.

import { element } from "../base/dom.js";
import { count, namesIn } from "../base/format.js";
import { fromField, time } from "../base/time.js";
import { timeField } from "../parts/fields.js";
import { link, momentAndHowFar } from "../parts/parts.js";
import { mistake } from "../parts/refusal.js";
import { t } from "../texts/language.js";
import { hasPendingDraw, isOpen, isUnused, readPromotions } from "./find.js";
import { limitFacts, limitFields, listOptionFacts, listOptionFields, listOptionsOf, OTHER_LIMITS } from "./limits.js";
import { availableOf } from "./standing.js";

/** Every new promotion gets an IPv6 prefix, so the form shows it with the technical settings. */
const FAIR_LIMITS = OTHER_LIMITS.filter((name) => name !== "ipv6_prefix");

/**
 * The fields of a new promotion, or those of `existing` that can still change.
 * @type {(terms: Terms, existing?: Promotion) => Fieldset}
 */
export function fairFields({ waiting_list, draw, pools, limits }, existing) {
  const mayDraw = !existing || hasPendingDraw(existing);
  const mayPool = !existing || isUnused(existing);

  /** @type {Maybe<Field | false>[]} */
  const offered = [
    {
      name: "waiting_list",
      label: t("field.waiting_list"),
      number: "whole",
      min: 1,
      max: 10_000_000,
      value: waiting_list?.max,
      hint: t("hint.waiting_list"),
    },
    ...listOptionFields(waiting_list),
    // An existing draw can be moved, but not removed.
    mayDraw && timeField("draw.at", t("field.draw_at"), draw?.at, existing ? undefined : t("hint.draw")),
    mayPool && {
      name: "pools",
      label: t("field.pools"),
      value: pools?.join(", "),
      placeholder: t("hint.commas"),
      hint: t("hint.pools"),
    },
    ...limitFields(FAIR_LIMITS, limits),
  ];

  const fields = offered.flatMap((field) => field || []);
  const open = fields.some(({ value }) => value) || limitFacts(limits, FAIR_LIMITS).some(([, text]) => text);
  return { legend: t("form.fair"), folded: true, open, fields };
}

/**
 * A term whose field the form lacks is undefined.
 * @param {Values} values
 */
export function fairTermsOf(values) {
  const { waiting_list: max, "draw.at": draw, pools } = values;
  const options = listOptionsOf(values);
  const at = fromField(draw);
  if (at && !max) throw mistake("waiting_list", t("mistake.draw_needs_list"));
  if (!max && Object.values(options).some(Boolean)) throw mistake("waiting_list", t("mistake.option_needs_list"));
  return {
    waiting_list: max ? { max: Number(max), ...options } : null,
    draw: at ? { at } : undefined,
    pools: pools === undefined ? undefined : namesIn(pools),
  };
}

/**
 * A grab enters only the draw of the promotion that it names. So until a pool's draw, its members refuse every grab.
 * @param {Pick<Terms, "pools" | "starts_at">} terms
 */
export async function questionsAboutPoolDraws({ pools = [], starts_at }) {
  // The preview of the other terms already reports a node that is too busy, and saving reports a wrong pool.
  const found = await readPromotions(pools).catch(() => null);
  return [...(found?.values() ?? [])]
    .filter((pool) => isOpen(pool) && hasPendingDraw(pool) && (starts_at ?? "") < (pool.draw?.at ?? ""))
    .map(({ promotion_id, draw }) => t("question.pool_draw", { pool: promotion_id, time: time(draw?.at) }));
}

/** @type {(promotion: Promotion) => [name: string, value: string, note: string][]} */
export function fairTiles(promotion) {
  const { pools, waiting = 0, waiting_list, kept } = promotion;
  const available = availableOf(promotion);

  /** @type {ReturnType<typeof fairTiles>} */
  const tiles = [];
  if (pools?.length) tiles.push([t("counter.available"), count(available), t("counter.available_means")]);
  if (waiting_list) tiles.push([t("counter.waiting"), count(waiting), t("counter.waiting_means", waiting_list)]);
  if (kept) tiles.push([t("counter.kept"), count(kept.units), t("counter.kept_means", kept)]);
  return tiles;
}

/** @type {(promotion: Promotion) => [string, Child][]} */
export const fairFacts = ({ limits, waiting_list, pools, draw }) => [
  ...listOptionFacts(waiting_list),
  ...limitFacts(limits),
  [t("field.pools"), pools?.length ? pools.map((id, at) => [at > 0 && ", ", link(id, "promotion", { id })]) : null],
  [t("field.draw_at"), draw && momentAndHowFar(draw.at)],
  [t("draw.commitment"), draw && element("code", { class: "hash" }, draw.commitment)],
  [t("draw.seed"), draw && (draw.seed ? element("code", { class: "hash" }, draw.seed) : t("draw.secret"))],
];
