// A week of sales as a grid, with one column for each day and one row for each start time.

import { element } from "../base/dom.js";
import { linkTo } from "../base/place.js";
import { clockOf, dateOf, midnight } from "../base/time.js";
import { link, small, stateName } from "../parts/parts.js";
import { t } from "../texts/language.js";
import { flags } from "./cells.js";
import { startOf } from "./find.js";
import { exceptPoolsOf } from "./pools.js";
import { availableOf, stateOf } from "./standing.js";

/** The most sales in one cell. The list of the day has all of them. */
const SALES_MAX = 4;

/**
 * The seven dates of a date's week, from Monday.
 * @param {string} date
 */
export function weekOf(date) {
  const sinceMonday = (new Date(midnight(date)).getDay() + 6) % 7;
  return Array.from({ length: 7 }, (_, day) => dateOf(midnight(date, day - sinceMonday)));
}

/**
 * The sales that have no start on the day of their creation or later share one row.
 * @param {Promotion} promotion
 */
const slotOf = ({ starts_at, created_at }) =>
  starts_at && dateOf(starts_at) >= dateOf(created_at) ? clockOf(starts_at).slice(0, 5) : "";

/** @param {string} date */
const dayName = (date) =>
  new Date(midnight(date)).toLocaleDateString(t("language.tag"), { weekday: "short", month: "short", day: "numeric" });

/**
 * `promotions` are sorted by their start, and `chosen` is the day that is listed below the grid.
 * @type {(promotions: Promotion[], doubts: Map<string, Doubt[]>, chosen: string) => Node}
 */
export function weekGrid(promotions, doubts, chosen) {
  const dates = weekOf(chosen);
  const sales = exceptPoolsOf(promotions, promotions).filter((one) => dates.includes(dateOf(startOf(one))));
  const slots = [...Map.groupBy(sales, slotOf)].sort(([one], [other]) => one.localeCompare(other));

  const days = dates.map((date) =>
    element(
      "th",
      { scope: "col" },
      element("a", { href: linkTo("day", { date }), "aria-current": date === chosen && "date" }, dayName(date)),
    ),
  );

  const rows = slots.map(([slot, own]) => {
    const byDate = Map.groupBy(own, (one) => dateOf(startOf(one)));
    const cells = dates.map((date) => cell(byDate.get(date) ?? [], doubts, date));
    return element("tr", { "data-key": slot }, element("th", { scope: "row" }, slot || t("word.at_once")), cells);
  });
  const none = element("tr", {}, element("td", { colspan: dates.length + 1, class: "note" }, t("week.none")));

  return element(
    "table",
    { class: "week" },
    element("caption", {}, t("day.title")),
    element("thead", {}, element("tr", {}, element("th", { scope: "col" }, t("terms.starts")), days)),
    element("tbody", {}, rows.length > 0 ? rows : none),
  );
}

/**
 * Sales with likely mistakes come first, so that a full cell does not hide them.
 * @type {(sales: Promotion[], doubts: Map<string, Doubt[]>, date: string) => Node}
 */
function cell(sales, doubts, date) {
  /** @param {Promotion} sale */
  const doubtsOf = (sale) => doubts.get(sale.promotion_id) ?? [];
  const shown = sales.toSorted((one, other) => doubtsOf(other).length - doubtsOf(one).length).slice(0, SALES_MAX);
  const cards = shown.map((sale) => {
    const state = stateOf(sale);
    return element(
      "div",
      { class: `sale ${state}`, title: sale.title.trim() || null },
      link(sale.title.trim() || sale.promotion_id, "promotion", { id: sale.promotion_id }),
      small(stateName(state), " · ", t("week.left", { available: availableOf(sale) })),
      flags(doubtsOf(sale)),
    );
  });
  const more =
    sales.length > SALES_MAX && small(link(t("week.more", { count: sales.length - SALES_MAX }), "day", { date }));
  return element("td", { "data-column": dayName(date) }, cards, more);
}
