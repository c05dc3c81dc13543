// Rows that have the ID of an existing promotion, but another start. Each may be a new sale of the
// same goods, or a correction.
//
// Invariant: nothing is imported until the user has said which each such row is.

import { element, redraw } from "../base/dom.js";
import { button, choice, link, moment, numbers, paragraph, table } from "../parts/parts.js";
import { t } from "../texts/language.js";

/** @typedef {import("./sheet_rows.js").Row} Row */

/** The parts of an ID that make each start a sale of its own. */
export const ID_WITH_START = "id,start";

/** The most questions that are listed. The buttons answer the others too. */
const LISTED_MAX = 100;

/**
 * Whether updating the row's promotion would move it, or is too late.
 * @param {Row} row
 */
export const isMoved = ({ changes, problems }) =>
  Boolean(changes?.some(({ field }) => field === "starts_at")) ||
  problems.some(({ code }) => code === "already_started" || code === "ended");

/** The two readings of a file, and the user's answers. */
export class Repeats {
  /** @type {Map<number, Row>} */
  #asNewSales;
  /** @type {Map<number, string>} By row number. */
  #answers = new Map();
  #asCorrections;

  /**
   * @param {Row[]} asCorrections The rows with the IDs of the file.
   * @param {Row[]} asNewSales The rows with the start in their IDs, if any row is moved.
   */
  constructor(asCorrections, asNewSales) {
    this.#asCorrections = asCorrections;
    const moved = new Set(asCorrections.filter(isMoved).map(({ row }) => row));
    const possible = asNewSales.filter(({ row, outcome }) => moved.has(row) && outcome !== "refused");
    this.#asNewSales = new Map(possible.map((row) => [row.row, row]));
    // A sale that an earlier import has added needs no question.
    for (const { row, outcome } of possible) if (outcome !== "valid") this.#answers.set(row, "added");
  }

  /** The rows whose meaning is known. */
  get rows() {
    return this.#asCorrections.flatMap((row) => {
      const asNew = this.#asNewSales.get(row.row);
      const answer = this.#answers.get(row.row);
      if (!asNew || answer === "correction") return row;
      return answer ? asNew : [];
    });
  }

  /** Whether a row still needs an answer. */
  get isOpen() {
    return [...this.#asNewSales.keys()].some((row) => !this.#answers.get(row));
  }

  /** The IDs that the rows have, or may have once the user has answered. */
  get ids() {
    const unanswered = this.#asCorrections.filter(({ row }) => !this.#answers.get(row));
    const current = [...this.rows, ...unanswered].filter(({ outcome }) => outcome !== "past");
    return new Set(current.map(({ promotion_id }) => promotion_id));
  }

  show() {
    const asked = this.#asCorrections.filter((row) => this.#isAsked(row));
    /** @param {string} answer */
    const answerAll = (answer) => () => this.#answer(asked, answer);
    const columns = [t("word.promotion"), numbers(t("sheet.row")), t("repeats.start"), t("repeats.is")];

    return (
      asked.length > 0 &&
      element(
        "section",
        { class: "notice warning" },
        paragraph(null, element("strong", {}, t("repeats.question", { count: asked.length }))),
        element(
          "div",
          { class: "actions" },
          button(t("repeats.all_new"), answerAll("new")),
          button(t("repeats.all_corrections"), answerAll("correction")),
        ),
        table(
          t("repeats.is"),
          columns,
          asked.slice(0, LISTED_MAX).map((row) => this.#question(row)),
        ),
      )
    );
  }

  /** @param {Row} row */
  #isAsked({ row, outcome }) {
    return outcome !== "updated" && this.#asNewSales.get(row)?.outcome === "valid";
  }

  /** @param {Row} row */
  #question(row) {
    const id = row.promotion_id ?? "";
    const options = { "": t("mapping.choose"), new: t("repeats.new"), correction: t("repeats.correction") };
    const select = choice("repeat", t("repeats.of", { id }), options, this.#answers.get(row.row));
    select.onchange = ({ currentTarget }) =>
      this.#answer([row], /** @type {HTMLSelectElement} */ (currentTarget).value);
    const cells = [link(id, "promotion", { id }), String(row.row), moment(row.promotion?.starts_at), select];
    return { key: row.row, cells };
  }

  /** @type {(rows: Row[], answer: string) => void} */
  #answer(rows, answer) {
    for (const { row } of rows) this.#answers.set(row, answer);
    redraw();
  }
}
