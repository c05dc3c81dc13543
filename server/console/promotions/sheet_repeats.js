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

/** @typedef {Map<number, string>} Meanings The user's answers, by row number. */

/** The two readings of a file, and the user's answers. */
export class Repeats {
  #corrected;
  #renewed;
  #answers;
  /** @type {Map<number, Row>} The moved rows as new sales. One may be refused, as for a missing currency. */
  #asNewSales;

  /**
   * @param {Preview} corrected The file with its own IDs.
   * @param {Preview | undefined} renewed The file with the start in its IDs, if any row is moved.
   * @param {Meanings} answers
   */
  constructor(corrected, renewed, answers) {
    this.#corrected = corrected;
    this.#renewed = renewed;
    this.#answers = answers;

    // A row whose start was emptied cannot be a new sale, so the node's question about it is enough.
    const withStart = corrected.rows.filter((row) => isMoved(row) && row.promotion?.starts_at);
    const moved = new Set(withStart.map(({ row }) => row));
    const possible = renewed?.rows.filter(({ row }) => moved.has(row)) ?? [];
    this.#asNewSales = new Map(possible.map((row) => [row.row, row]));

    // A sale that an earlier import has added needs no question.
    for (const { row, outcome } of possible) if (!["valid", "refused"].includes(outcome)) answers.set(row, "added");
  }

  /** @returns {Row[]} */
  get #asCorrections() {
    return this.#corrected.rows;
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

  /** The node's questions about those rows. To call a row a correction answers the one about its move. */
  get questions() {
    /** @param {number | null} row */
    const meaningOf = (row) => (row !== null && this.#asNewSales.has(row) ? this.#answers.get(row) : "plain");
    const corrected = this.#corrected.questions?.filter(
      ({ row, code }) => meaningOf(row) === "plain" || (meaningOf(row) === "correction" && code !== "moves"),
    );
    const renewed = this.#renewed?.questions?.filter(({ row }) => ["new", "added"].includes(meaningOf(row) ?? ""));
    return [...(corrected ?? []), ...(renewed ?? [])];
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
    const starts = [t("repeats.old_start"), t("repeats.start")];
    const columns = [t("word.promotion"), numbers(t("sheet.row")), ...starts, t("repeats.is")];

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
    return outcome !== "updated" && ["valid", "refused"].includes(this.#asNewSales.get(row)?.outcome ?? "");
  }

  /** @param {Row} row */
  #question(row) {
    const id = row.promotion_id ?? "";
    const options = { "": t("mapping.choose"), new: t("repeats.new"), correction: t("repeats.correction") };
    const select = choice("repeat", t("repeats.of", { id }), options, this.#answers.get(row.row));
    select.onchange = ({ currentTarget }) =>
      this.#answer([row], /** @type {HTMLSelectElement} */ (currentTarget).value);

    const move = this.#corrected.questions?.find((asked) => asked.row === row.row && asked.code === "moves");
    const starts = [moment(move?.before?.starts_at), moment(row.promotion?.starts_at)];
    const cells = [link(id, "promotion", { id }), String(row.row), ...starts, select];
    return { key: row.row, cells };
  }

  /** @type {(rows: Row[], answer: string) => void} */
  #answer(rows, answer) {
    for (const { row } of rows) this.#answers.set(row, answer);
    redraw();
  }
}
