// Shows the node's questions about a file, which are those of `qiang promo import`.
//
// Invariant: the page invents no question about a row, and leaves none out. All are on the page before
// the import's dialog opens.

import { element, redraw } from "../base/dom.js";
import { time } from "../base/time.js";
import { button, link, list, paragraph, strong } from "../parts/parts.js";
import { t } from "../texts/language.js";
import { changeText, label } from "./audit.js";
import { isPending, unitsText } from "./sheet_rows.js";

/** @typedef {import("./sheet_rows.js").Row} Row */
/** @typedef {Schemas["SheetQuestion"]} Asked */

/** The most sales that a question lists. */
const LISTED_MAX = 10;

/** @type {(text: string, items: Child[], answers: Child) => Node} */
export function question(text, items, answers) {
  const more = items.length > LISTED_MAX ? [t("week.more", { count: items.length - LISTED_MAX })] : [];
  return element(
    "section",
    { class: "notice warning" },
    paragraph(null, strong(text)),
    items.length > 0 && list([...items.slice(0, LISTED_MAX), ...more]),
    element("div", { class: "actions" }, answers),
  );
}

/** @type {(code: Doubt, count: number) => string} */
export const headline = (code, count) => t("sheet.doubt", { doubt: t(`doubt.${code}`), count });

/** @param {Schemas["SheetSale"]} sale */
const datesOf = ({ starts_at, ends_at }) =>
  `${starts_at ? time(starts_at) : t("word.at_once")} – ${ends_at ? time(ends_at) : t("word.never")}`;

/**
 * What would happen to the sale of a question.
 * @param {Asked} asked
 */
function describe({ code, sale, before, others = [], sample, changes = [], currency = "", units }) {
  const edited = code === "overrides" ? sample?.split(", ") : undefined;
  const fields = edited?.map((field) => (field === "quantity" && units ? unitsText(units) : label(field)));
  return [
    strong(sale.promotion_id),
    ` ${datesOf(sale)}`,
    before && ` · ${t("sheet.instead_of", { dates: datesOf(before) })}`,
    others.map((other) => [
      ` · ${t("sheet.beside")} `,
      link(other.promotion_id, "promotion", { id: other.promotion_id }),
      ` ${datesOf(other)}`,
    ]),
    sample && ` · ${fields ? fields.join(", ") : sample}`,
    changes.map((change) => ` · ${changeText(change, currency)}`),
  ];
}

/** The questions about one reading of a file, without those of the rows that the user skips. */
export class Questions {
  /** @type {Set<number | null>} */
  #skipped = new Set();

  /**
   * The rows without those that the user skips. A pool is skipped with the slots of its row.
   * @param {Row[]} rows
   */
  chosen(rows) {
    return rows.filter((row) => !(isPending(row) && this.#skipped.has(row.row)));
  }

  /**
   * The questions that still apply, by code.
   * @type {(all: Asked[], rows: Row[]) => Map<Asked["code"], Asked[]>}
   */
  open(all, rows) {
    const pending = new Set(rows.filter(isPending).map(({ row }) => row));
    /** @param {Asked} asked */
    const applies = ({ code, row }) => row === null || code === "short_last_line" || pending.has(row);
    return Map.groupBy(all.filter(applies), ({ code }) => code);
  }

  /**
   * @param {Map<Asked["code"], Asked[]>} open
   * @param {Partial<Record<Asked["code"], Child>>} answers What the user can do instead of confirming.
   */
  show(open, answers) {
    /** @param {Asked[]} asked */
    const skip = (asked) => () => {
      for (const { row } of asked) this.#skipped.add(row);
      redraw();
    };

    return [
      [...open].map(([code, asked]) =>
        question(
          headline(code, asked.length),
          // Only the first are drawn, but all are counted.
          asked.map((one, at) => at < LISTED_MAX && describe(one)),
          [answers[code], code === "price_near_zero" && button(t("sheet.skip_rows"), skip(asked))],
        ),
      ),
      this.#skipped.size > 0 && paragraph("notice", t("sheet.skipped_rows", { count: this.#skipped.size })),
    ];
  }
}
