// The column mapping step: shows how each column of a spreadsheet is read, and lets the user change it.
//
// Invariant: only the user's own choices are sent. The node decides about all other columns.

import { element } from "../base/dom.js";
import { choice, paragraph, small, table } from "../parts/parts.js";
import { t } from "../texts/language.js";

/** @typedef {Schemas["SheetColumn"]} Column */
/** @typedef {NonNullable<Schemas["Problem"]["notes"]>[number]} Note */

/** The choice that leaves a column out. */
const IGNORE = "ignore";

/** @type {Schemas["SheetField"][]} Fields whose cells can have a unit or a time zone. */
const WITH_UNIT = [
  "quantity",
  "starts_at",
  "start_date",
  "ends_at",
  "end_date",
  "original_price",
  "promotion_price",
  "per_pin",
  "per_order",
  "per_ip",
  "payment_timeout",
  "rate_window",
  "draw_at",
  "limit_period",
];

/** @type {Schemas["SheetField"][]} */
const FIELDS = [
  "promotion_id",
  "title",
  ...WITH_UNIT,
  "rate_attempts",
  "sku_ids",
  "currency",
  "time_zone",
  "channels",
  "unpaid_per_pin",
  "ipv6_prefix",
  "kind",
  "waiting_list",
  "pools",
  "per_key",
  "unpaid_counts_cancels",
  "rate_per_pin",
  "rate_per_ip",
];

/** The columns of one table, and what the user has decided about them. */
export class Mapping {
  /** @type {Column[]} */
  #columns = [];
  /** @type {Note[]} */
  #notes = [];
  /** @type {Map<string, { field: string, unit: string }>} By heading cell. */
  #choices = new Map();
  /** @type {Set<string>} By cell. */
  #ignoredNotes = new Set();
  #isOpen = false;
  #onChange;

  /** @param {() => void} onChange Is called after each decision. */
  constructor(onChange) {
    this.#onChange = onChange;
  }

  /**
   * Takes the columns and notes from a node's response. A response without columns changes nothing,
   * so that the user can correct the choice that caused it.
   * @param {{ columns?: Column[], notes?: Note[] }} response
   * @param {boolean} isRefusal
   */
  update({ columns, notes = [] }, isRefusal) {
    if (!columns) return;
    this.#columns = columns;
    this.#notes = [...this.#notes.filter(({ cell }) => this.#ignoredNotes.has(cell)), ...notes];
    this.#isOpen ||= isRefusal;
  }

  /** The decisions as parameters of the preview route. */
  get query() {
    const choices = [...this.#choices];
    return {
      column: choices.flatMap(([cell, { field, unit }]) =>
        field === IGNORE ? [] : `${field}${unit && `(${unit})`}=${cell}`,
      ),
      ignore_column: choices.flatMap(([cell, { field }]) => (field === IGNORE ? cell : [])),
      ignore_note: [...this.#ignoredNotes],
    };
  }

  show() {
    const headings = [t("mapping.column"), t("mapping.example"), t("mapping.field"), t("mapping.unit")];
    const rows = this.#columns.map((column) => this.#row(column));
    const toggle = (/** @type {Event} */ event) => {
      this.#isOpen = !(/** @type {Element} */ (event.currentTarget).parentElement?.hasAttribute("open"));
    };
    return (
      rows.length > 0 &&
      element(
        "details",
        { class: "mapping", open: this.#isOpen, "data-key": "mapping" },
        element("summary", { onclick: toggle }, t("mapping.title")),
        this.#notes.length > 0 && paragraph(null, t("mapping.about_notes")),
        this.#notes.map((note) => this.#noteBox(note)),
        table(t("mapping.title"), headings, rows),
      )
    );
  }

  /** @param {Column} column */
  #row({ cell, heading, example, field: detected, problem, unknown_words: words }) {
    const name = heading || cell;
    const { field, unit } = this.#choices.get(cell) ?? { field: problem ? "" : (detected ?? IGNORE), unit: "" };
    const options = {
      ...(!field && { "": t("mapping.choose") }),
      [IGNORE]: t("mapping.ignore"),
      ...Object.fromEntries(FIELDS.map((name) => [name, t(`field.${name}`)])),
    };
    const select = choice("field", name, options, field);
    select.onchange = (event) => this.#choose(cell, enteredIn(event), "");
    const unitInput = element("input", {
      value: unit,
      size: 12,
      "aria-label": t("mapping.unit_of", { column: name }),
      onchange: (/** @type {Event} */ event) => this.#choose(cell, field, enteredIn(event)),
    });
    const cells = [
      [
        element("strong", {}, heading || t("mapping.no_heading")),
        ` (${cell})`,
        problem && element("div", { class: "problem" }, t(`column.${problem}`, { words })),
      ],
      example ?? "–",
      select,
      WITH_UNIT.some((name) => name === field)
        ? [unitInput, this.#choices.has(cell) && small(t("mapping.units"))]
        : "–",
    ];
    return { key: cell, cells };
  }

  /** @type {(cell: string, field: string, unit: string) => void} */
  #choose(cell, field, unit) {
    // Each field is read from one column, so the newest choice replaces an earlier one.
    for (const [other, earlier] of this.#choices) {
      if (field !== IGNORE && earlier.field === field) this.#choices.delete(other);
    }
    this.#choices.set(cell, { field, unit });
    this.#onChange();
  }

  /** @param {Note} note */
  #noteBox({ cell, text }) {
    const onchange = () => {
      if (!this.#ignoredNotes.delete(cell)) this.#ignoredNotes.add(cell);
      this.#onChange();
    };
    const box = element("input", { type: "checkbox", checked: this.#ignoredNotes.has(cell), onchange });
    return element("label", { class: "choice", "data-key": cell }, box, t("mapping.ignore_note", { cell, text }));
  }
}

/** @param {Event} event */
const enteredIn = (event) => /** @type {HTMLInputElement} */ (event.currentTarget).value.trim();
