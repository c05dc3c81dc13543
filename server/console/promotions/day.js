// The calendar: a week by time slot, and below it the sales and the charts of one day.

import { may } from "../base/access.js";
import { element } from "../base/dom.js";
import { linkTo } from "../base/place.js";
import { clockOf, dateOf, howFar, midnight, now } from "../base/time.js";
import {
  badge,
  heading,
  link,
  moment,
  numbers,
  pages,
  paragraph,
  small,
  subheading,
  table,
  tiles,
} from "../parts/parts.js";
import { loadPicture, picture } from "../picture/picture.js";
import { t } from "../texts/language.js";
import { flags, limit, named, prices, stockCell } from "./cells.js";
import { doubtsOfSales } from "./doubts.js";
import { byStart, endOf, findPromotions, isOpen, pageOf, startOf } from "./find.js";
import { exceptPoolsOf, withoutPools } from "./pools.js";
import { loadExchanged, revenueCells, revenueTiles } from "./revenue.js";
import { stateOf } from "./standing.js";
import { weekGrid, weekOf } from "./week.js";

export const needs = "read_promotions";

export const title = () => t("day.title");

/**
 * A short sale would be one thin bar in a chart of the whole day.
 * @type {(place: Place) => Place}
 */
const withRange = (place) => ({ range: "sales", ...place });

/**
 * A deleted sale that had orders stays on the day of its start, because its payments belong to that day.
 * @type {(from: string, to: string) => (promotion: Promotion) => boolean}
 */
const sellsBetween = (from, to) => (promotion) => {
  if (promotion.state === "deleted" && promotion.granted === 0) return false;

  const [start, end] = [startOf(promotion), endOf(promotion)];
  const goesOn = end ? end > from : isOpen(promotion);
  return start < to && (goesOn || start >= from);
};

/**
 * @param {Place} place
 * @param {AbortSignal} signal
 */
export async function load(place, signal) {
  const date = place.date && midnight(place.date) ? place.date : dateOf(now());
  const [from, to] = [midnight(date), midnight(date, 1)];
  const [monday] = weekOf(date);
  const week = { from: midnight(monday), to: midnight(monday, 7) };
  const soFar = { from, to: new Date(Math.min(Date.parse(to), now())).toJSON() };
  const [found, timeline] = await Promise.all([
    findPromotions(week, sellsBetween(week.from, week.to), signal),
    may("read_timeline") && from < soFar.to && loadPicture(soFar, withRange(place), signal),
  ]);
  const { own = [], earlier = [] } = Object.groupBy(found.sort(byStart).filter(sellsBetween(from, to)), (one) =>
    startOf(one) < from ? "earlier" : "own",
  );

  // A pool's counters include the orders of members on other days, and even in other weeks.
  const sold = exceptPoolsOf(own, found).filter(({ granted }) => granted > 0);
  const [rated] = await Promise.all([withoutPools(sold, signal), loadExchanged([...own, ...earlier], signal)]);
  return { date, week: found, doubts: doubtsOfSales(found), own, earlier, rated, timeline };
}

/** @type {(loaded: Loaded<typeof load>, place: Place) => Child} */
export function show({ date, week, doubts, own, earlier, rated, timeline }, place) {
  const { rows, next } = pageOf([...own, ...earlier], place.after);
  const figures = [
    t("counter.remaining"),
    t("counter.confirmed"),
    t("counter.revenue"),
    t("field.promotion_price"),
    t("field.per_pin"),
  ];
  const columns = [t("word.promotion"), t("word.state"), t("terms.starts"), ...figures.map(numbers), t("terms.ends")];

  return [
    heading(weekName(date), otherWeeks(date)),
    weekGrid(week, doubts, date),
    subheading(new Date(midnight(date)).toLocaleDateString(t("language.tag"), { dateStyle: "full" }), [
      link(t("day.before"), "day", { date: dateOf(midnight(date, -1)) }, "button"),
      link(t("day.after"), "day", { date: dateOf(midnight(date, 1)) }, "button"),
    ]),
    timeline &&
      picture(
        timeline,
        withRange(place),
        date === dateOf(now()) ? ["sales", "whole", "hour", "minutes"] : ["sales", "whole"],
      ),
    subheading([
      t("day.own", { count: own.length }),
      " ",
      earlier.length > 0 && small(t("day.earlier", { count: earlier.length })),
    ]),
    own.some(({ granted }) => granted > 0) && tiles(revenueTiles(own, rated)),
    rows.length
      ? table(
          title(),
          columns,
          rows.map((promotion) => row(promotion, date, doubts.get(promotion.promotion_id) ?? [])),
        )
      : paragraph("empty", t("day.none")),
    pages(place, next),
  ];
}

/** @param {string} date */
function weekName(date) {
  const [monday] = weekOf(date);
  const format = new Intl.DateTimeFormat(t("language.tag"), { dateStyle: "medium" });
  return format.formatRange(new Date(midnight(monday)), new Date(midnight(monday, 6)));
}

/** @param {string} date */
function otherWeeks(date) {
  /** @param {{ target: HTMLInputElement }} event */
  const onchange = ({ target }) => location.replace(linkTo("day", { date: target.value }));
  return [
    link(t("week.before"), "day", { date: dateOf(midnight(date, -7)) }, "button"),
    element("input", { name: "date", type: "date", value: date, "aria-label": title(), onchange }),
    link(t("week.after"), "day", { date: dateOf(midnight(date, 7)) }, "button"),
  ];
}

/** @type {(promotion: Promotion, date: string, doubts: Doubt[]) => { key: string, cells: Child[] }} */
function row(promotion, date, doubts) {
  const end = endOf(promotion);
  /** @param {string} at */
  const when = (at) => [dateOf(at) === date ? element("strong", {}, clockOf(at)) : moment(at), " ", small(howFar(at))];
  const cells = [
    named(promotion),
    [badge(stateOf(promotion)), flags(doubts)],
    when(startOf(promotion)),
    stockCell(promotion),
    ...revenueCells(promotion),
    prices(promotion),
    limit(promotion.limits.per_pin),
    end ? when(end) : isOpen(promotion) && t("word.never"),
  ];
  return { key: promotion.promotion_id, cells };
}
