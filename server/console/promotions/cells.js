// Parts of a promotion as several views show them.

import { element } from "../base/dom.js";
import { count, money } from "../base/format.js";
import { countdown, now, time } from "../base/time.js";
import { link, list, moment, small, stateName } from "../parts/parts.js";
import { t } from "../texts/language.js";
import { endOf, hasPendingDraw, isOpen } from "./find.js";
import { availableOf, stateOf } from "./standing.js";

/**
 * The title with the id below it, or only the id if there is no title.
 * @param {Pick<Promotion, "promotion_id" | "title">} promotion
 */
export const named = ({ promotion_id: id, title }) =>
  title.trim() ? [link(title, "promotion", { id }), small(id)] : link(id, "promotion", { id });

/**
 * `Green tea (tea-1)`, or only the ID if its title is unknown or empty.
 * @type {(id: string, titles?: Map<string, string>) => string}
 */
export const titleAndId = (id, titles) => (titles?.get(id) ? `${titles.get(id)} (${id})` : id);

/** @typedef {Pick<Promotion, "promotion_id"> & Partial<Pick<Promotion, "title" | "starts_at" | "created_at">>} Named */

/** @param {Named} promotion */
export const nameAndId = ({ promotion_id: id, title }) => (title?.trim() ? `${title} (${id})` : id);

/**
 * `Green tea (tea-1) · Starts: 2027-11-11 10:00:00`. An ID alone may name a day that the sale has left.
 * @param {Named} promotion
 */
export function identity(promotion) {
  const name = nameAndId(promotion);
  const start = promotion.starts_at ?? promotion.created_at;
  return start ? `${name} · ${t("word.named", { name: t("terms.starts"), text: time(start) })}` : name;
}

/**
 * The promotions that a dialog is about.
 * @param {Named[]} promotions
 */
export const names = (promotions) => list(promotions.map(identity), "names");

/** @param {Promotion} promotion */
export const statusText = (promotion) =>
  t("promotions.is_now", { id: promotion.promotion_id, state: stateName(stateOf(promotion)) });

/**
 * What remains of all units, as numbers and as a bar.
 * @type {(counters: Pick<Promotion, "original" | "added" | "remaining">) => Child}
 */
export function stock({ original, added, remaining }) {
  const all = original + added;
  const bar = element("progress", { max: Math.max(all, 1), value: remaining, "aria-hidden": "true" });
  return [element("span", {}, count(remaining), " ", small(t("counter.of", { all }))), bar];
}

/**
 * The stock in a table, with the units that a new buyer can get, the waiting orders, and the units kept for them.
 * @type {(promotion: Promotion) => Child}
 */
export function stockCell(promotion) {
  const { remaining, waiting, kept } = promotion;
  const available = availableOf(promotion);
  return [
    stock(promotion),
    available < remaining && small(t("counter.only_available", { available })),
    Boolean(waiting) && small(t("counter.are_waiting", { waiting })),
    kept && small(t("counter.are_kept", kept)),
  ];
}

/**
 * Whether there is an original price to strike out.
 * @param {Schemas["NewPrice"]} price
 */
export const hasTwoPrices = ({ original_cents, promotion_cents }) =>
  (original_cents ?? promotion_cents) !== promotion_cents;

/** @param {Terms} terms */
export const prices = ({ price }) =>
  price
    ? [
        money(price.promotion_cents, price.currency),
        hasTwoPrices(price) && small(element("s", {}, money(price.original_cents ?? 0, price.currency))),
      ]
    : "–";

/** @param {Maybe<number>} units */
export const limit = (units) => (units ? count(units) : t("word.no_limit"));

/** @param {Doubt[]} doubts */
export const flags = (doubts) => doubts.map((doubt) => element("small", { class: "doubt" }, t(`doubt.${doubt}`)));

/**
 * What comes next: the start, the draw or the end of the sale.
 * @type {(promotion: Promotion) => [what: string, left: string, at?: Child]}
 */
export function saleTime(promotion) {
  const { starts_at, ends_at, called_off_at, draw } = promotion;
  const closedAt = called_off_at ?? endOf(promotion);
  if (!isOpen(promotion)) return [t("terms.ends"), stateName(stateOf(promotion)), closedAt && moment(closedAt)];

  const isToCome = starts_at && Date.parse(starts_at) > now();
  if (!isToCome && draw && hasPendingDraw(promotion))
    return [t("counter.draw_in"), countdown(Date.parse(draw.at) - now()), moment(draw.at)];

  const at = isToCome ? starts_at : ends_at;
  if (!at) return [t("terms.ends"), t("word.never")];
  return [t(isToCome ? "counter.starts_in" : "counter.ends_in"), countdown(Date.parse(at) - now()), moment(at)];
}
