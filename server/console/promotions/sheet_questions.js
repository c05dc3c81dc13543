// The node's questions that need an answer of their own: a column that looks like a term, a new price
// of 0, and a new plan that repeats the sales of another one. The dialog of the import asks the others.
//
// Invariant: no row is imported until the user has answered all three.

import { element, redraw } from "../base/dom.js";
import { button, list, paragraph } from "../parts/parts.js";
import { t } from "../texts/language.js";
import { hasUnreadTerm, isPending } from "./sheet_rows.js";

/** @typedef {import("./sheet_rows.js").Row} Row */

/** The most promotions that a question names. */
const LISTED_MAX = 5;

/** @param {Row} row */
const makesFree = ({ outcome, promotion, changes = [] }) =>
  outcome === "changed"
    ? changes.some((change) => change.field === "price.promotion_cents" && change.new === 0)
    : outcome === "valid" && promotion?.price?.promotion_cents === 0;

/** @param {Row[]} rows */
const otherSales = (rows) => rows.filter(isPending).flatMap(({ other_sales = [] }) => other_sales);

/** @type {(text: string, names: string[], buttons: Child) => Node} */
function question(text, names, buttons) {
  const more = names.length > LISTED_MAX ? [t("week.more", { count: names.length - LISTED_MAX })] : [];
  return element(
    "section",
    { class: "notice warning" },
    paragraph(null, element("strong", {}, text)),
    names.length > 0 && list([...names.slice(0, LISTED_MAX), ...more], "names"),
    element("div", { class: "actions" }, buttons),
  );
}

/** The user's answers about one reading of a file. */
export class Questions {
  /** @type {"sell" | "skip" | undefined} */
  #aboutFree;
  #sellsBoth = false;

  /**
   * The rows without those that the user skips. A pool is skipped with the slots of its row.
   * @param {Row[]} rows
   */
  chosen(rows) {
    const skipped = new Set(this.#aboutFree === "skip" ? rows.filter(makesFree).map(({ row }) => row) : []);
    return rows.filter((row) => !(isPending(row) && skipped.has(row.row)));
  }

  /** @param {Row[]} rows */
  areOpen(rows) {
    if (rows.some(hasUnreadTerm)) return true;
    return (!this.#aboutFree && rows.some(makesFree)) || (!this.#sellsBoth && otherSales(rows).length > 0);
  }

  /** @type {(rows: Row[], usePlan: (name: string) => void) => Child} */
  show(rows, usePlan) {
    return [
      rows.some(hasUnreadTerm) && question(t("sheet.decide_terms"), [], null),
      this.#askAboutPlans(rows, usePlan),
      this.#askAboutFree(rows.filter(makesFree)),
    ];
  }

  /**
   * Offers the plans that have these rows' promotions, or their SKUs on the same days, as after a
   * file was renamed.
   * @type {(rows: Row[], usePlan: (name: string) => void) => Child}
   */
  #askAboutPlans(rows, usePlan) {
    const sales = this.#sellsBoth ? [] : otherSales(rows);
    const owners = rows.flatMap(({ other_plan }) => other_plan ?? []);
    const plans = [...new Set([...owners, ...sales.map(({ plan }) => plan)])];
    if (plans.length === 0) return null;

    const sellBoth = () => {
      this.#sellsBoth = true;
      redraw();
    };
    const ids = [...new Set(sales.map(({ promotion_id }) => promotion_id))].sort();
    return question(t(ids.length > 0 ? "sheet.other_sales" : "sheet.other_plans"), ids, [
      plans.map((name) => button(t("sheet.use_plan", { name }), () => usePlan(name))),
      ids.length > 0 ? button(t("sheet.sell_both"), sellBoth) : button(t("sheet.no_plan"), () => usePlan("")),
    ]);
  }

  /** @param {Row[]} free */
  #askAboutFree(free) {
    if (free.length === 0 || this.#aboutFree === "sell") return null;
    const count = free.length;
    if (this.#aboutFree === "skip") return paragraph("notice", t("free.skipped", { count }));

    /** @param {"sell" | "skip"} answer */
    const choose = (answer) => () => {
      this.#aboutFree = answer;
      redraw();
    };
    const names = free.map(({ promotion, promotion_id }) => promotion?.title?.trim() || (promotion_id ?? ""));
    return question(t("free.question", { count }), names, [
      button(t("free.skip"), choose("skip")),
      button(t("free.sell"), choose("sell"), "danger"),
    ]);
  }
}
