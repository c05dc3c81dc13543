// The column mapping step: shows how each column of a spreadsheet is read, and lets the user change it.
//
// Invariant: only what the user has chosen or confirmed is sent. The node decides about all other
// columns, so a column that a remembered mapping does not know warns again. A remembered choice is
// not asked about, so a choice is not remembered while its heading may have an open question.
// A rule for the IDs would also apply to earlier files, so it is remembered only with an import.

import { element, valuesOf } from "../base/dom.js";
import { button, choice, paragraph, small, subheading, table } from "../parts/parts.js";
import { FIELDS } from "../texts/fields.js";
import { t } from "../texts/language.js";
import { ID_WITH_START } from "./sheet_ids.js";
import { hasUnreadTerm, lettersOf, unreadColumns } from "./sheet_rows.js";

/** @typedef {Schemas["SheetColumn"]} Column */
/** @typedef {Schemas["SheetUnread"]} Note */
/** @typedef {import("./sheet_rows.js").Row} Row */
/** @typedef {{ field?: string, unit?: string, filter?: string }} Choice */
/** @typedef {{ headings: string[], choices: [string, Choice][], notes: Note[], rules?: Values }} Remembered */

/** The browser keeps the mappings under this key, newest first. */
const STORAGE_KEY = "sheet_mappings";
const REMEMBERED_MAX = 20;

/** The choice that leaves a column out. */
const IGNORE = "ignore";

/** The choice that keeps the page from building IDs. */
const IDS_OF_FILE = "file";

/** The choices for the IDs, apart from the automatic one. */
const ID_RULES = /** @type {const} */ ({ [IDS_OF_FILE]: "rule.id_of_file", [ID_WITH_START]: "rule.id_with_start" });

/** The rules that resolve a problem of the rows: its code, then the parameter and its values. */
const OFFERS = /** @type {const} */ ([
  ["slots_needed", "slots", { each: "rule.each", shared: "rule.shared" }],
  ["unclear_time", "date_order", { mdy: "rule.mdy", dmy: "rule.dmy" }],
  ["unclear_number", "decimal_mark", { point: "rule.point", comma: "rule.comma" }],
]);

/** The columns of one table, and what the user has decided about them. */
export class Mapping {
  /** @type {Column[]} */
  #columns = [];
  /** @type {Note[]} */
  #notes = [];
  /** @type {Map<string, Choice>} By heading cell. */
  #choices = new Map();
  /** @type {Map<string, Note>} By text, because the same cell of the next file may say something else. */
  #ignoredNotes = new Map();
  /** @type {Remembered | undefined} The mapping from an earlier file that is applied. */
  #recalled;
  /** @type {Values} How the rows become promotions, as parameters of the preview route. */
  #rules = {};
  /** @type {string | undefined} The rule for the IDs with which a file was imported. */
  #usedIdRule;
  /** @type {Set<string>} The heading cells of the chosen columns that have a question, or are not yet checked. */
  #unanswered = new Set();
  /** @type {Column[]} The columns that the user has to confirm before the preview is shown. */
  #unconfirmed = [];
  /** @type {string[]} The headings of the recalled mapping that this table lacks, until the user confirms that. */
  #lacking = [];
  /** Whether the choices are still exactly those that were recalled. */
  #isAsRecalled = false;
  #isCurrentStock = false;
  #isConfirmed = false;
  #isOpen = false;
  #onChange;

  /** @param {() => void} onChange Is called after each decision. */
  constructor(onChange) {
    this.#onChange = onChange;
  }

  /**
   * Takes the columns and notes from a node's response. A response without columns changes nothing,
   * so that the user can correct the choice that caused it.
   * @param {{ columns?: Column[], notes?: Note[], skipped_notes?: Note[], rows?: Row[],
   *   current_stock?: boolean }} response
   * @param {boolean} isRefusal
   * @returns {boolean} Whether a remembered mapping now applies, so that the file must be read again.
   */
  update({ columns, notes = [], skipped_notes = [], rows = [], current_stock = false }, isRefusal) {
    if (!columns) return false;

    const isFirst = this.#columns.length === 0;
    this.#columns = columns;
    this.#notes = [...this.#ignoredNotes.values(), ...notes, ...skipped_notes];
    if (isFirst && this.#recall()) return true;

    if (this.#openHeadings.length > 0 && this.#isAsRecalled) {
      this.#ignoreOpenHeadings();
      return true;
    }
    // A refusal may come before the node has looked at the headings.
    if (!isRefusal) this.#noteUnanswered();

    const unread = this.#recalled || this.#isConfirmed ? new Set() : unreadColumns(rows);
    /** @param {Column} column */
    const isOpenQuestion = ({ cell, field, suggestion }) => (suggestion && field) || unread.has(lettersOf(cell));
    this.#unconfirmed = isRefusal ? [] : columns.filter(isOpenQuestion);
    this.#isCurrentStock = current_stock;
    this.#isOpen ||= isRefusal || this.needsConfirmation || rows.some(hasUnreadTerm);
    return false;
  }

  /** The notes about unknown words in the headings of chosen columns. Such words may be a unit. */
  get #openHeadings() {
    const chosen = this.#columns.filter(({ cell }) => (this.#choices.get(cell)?.field ?? IGNORE) !== IGNORE);
    /** @param {Note} note */
    const isHeading = ({ cell, text }) =>
      chosen.some((column) => lettersOf(column.cell) === lettersOf(cell) && column.heading.includes(text));
    return this.#notes.filter((note) => !this.#ignoredNotes.has(note.text) && isHeading(note));
  }

  #ignoreOpenHeadings() {
    for (const note of this.#openHeadings) this.#ignoredNotes.set(note.text, note);
  }

  #noteUnanswered() {
    const open = new Set(this.#openHeadings.map(({ cell }) => lettersOf(cell)));
    const cells = [...this.#choices.keys()].filter((cell) => open.has(lettersOf(cell)));
    if (cells.length + this.#unanswered.size === 0) return;

    this.#unanswered = new Set(cells);
    this.#store();
  }

  /** Remembers the rule for the IDs and the choices that were asked about, once the user has confirmed an import. */
  accept() {
    if (this.#unanswered.size === 0 && this.#usedIdRule === this.#rules.id_from) return;

    this.#ignoreOpenHeadings();
    this.#unanswered.clear();
    this.#usedIdRule = this.#rules.id_from;
    this.#store();
  }

  get needsConfirmation() {
    return this.#unconfirmed.length + this.#lacking.length > 0;
  }

  /** Keeps the suggestions, and leaves out the other columns. A mere guess needs a choice of its own. */
  #confirm() {
    for (const { cell, field, suggestion } of this.#unconfirmed) {
      if (field || !suggestion) this.#change(cell, { field: field ?? IGNORE });
      if (field === "quantity" && this.#isCurrentStock) this.#rules.current_stock = "true";
    }
    this.#unconfirmed = [];
    this.#lacking = [];
    this.#isConfirmed = true;
    this.#isOpen = false;
    this.#remember();
  }

  /**
   * Buttons for the rules that would resolve the problems of these rows.
   * @param {Row[]} rows
   */
  offers(rows) {
    const codes = new Set(rows.flatMap(({ problems }) => problems.map(({ code }) => code)));
    return OFFERS.filter(([code, rule]) => codes.has(code) && !this.#rules[rule]).map(([code, rule, labels]) => {
      const buttons = Object.entries(labels).map(([value, label]) =>
        button(t(label), () => this.#setRules({ ...this.#rules, [rule]: value })),
      );
      return offer(t(`offer.${code}`), buttons);
    });
  }

  /**
   * Offers to make each start a sale of its own, if an ID stands for several starts.
   * @param {Row[]} rows
   * @param {Row[]} moved The rows whose promotions had other starts at the time of the preview.
   */
  offerStartInIds(rows, moved) {
    const hasDuplicate = rows.some(({ problems }) => problems.some(({ code }) => code === "duplicate_id"));
    const hasMoved = moved.some(({ outcome }) => outcome !== "updated");

    if (!hasDuplicate && !hasMoved) return null;

    const lacking = rows.filter(({ promotion }) => promotion && !promotion.starts_at);
    const sentences = [
      t(hasDuplicate ? "offer.duplicate_id" : "offer.other_start"),
      ...lacking.slice(0, 1).map(({ row }) => t("offer.needs_start", { count: lacking.length, row })),
    ];
    const accept = () => {
      this.#rules = { ...this.#rules, id_from: ID_WITH_START };
      this.#onChange();
    };
    return offer(sentences.join(" "), button(t("rule.id_with_start"), accept));
  }

  /** Whether the page decides how the IDs are built. Those of time slots always have their start. */
  get hasAutomaticIds() {
    return !this.#rules.id_from && !this.#rules.slots;
  }

  /** @param {Values} rules */
  #setRules(rules) {
    this.#rules = rules;
    this.#remember();
  }

  #ruleChoices() {
    const quantities = { "": t("rule.offered"), true: t("rule.current") };
    const rules = [/** @type {const} */ (["duplicate_id", "id_from", ID_RULES]), ...OFFERS];
    const choices = rules.map(([, rule, labels]) => {
      const options = Object.fromEntries(Object.entries(labels).map(([value, label]) => [value, t(label)]));
      return { rule, options: { "": t(`default.${rule}`), ...options } };
    });
    /** @param {Event} event */
    const onchange = (event) => this.#setRules(valuesOf(event.currentTarget));
    return element(
      "form",
      { class: "filters", onchange },
      [...choices, { rule: /** @type {const} */ ("current_stock"), options: quantities }].map(({ rule, options }) =>
        element("label", {}, t(`rule.${rule}`), choice(rule, t(`rule.${rule}`), options, this.#rules[rule])),
      ),
    );
  }

  /** The decisions as parameters of the preview route. */
  get query() {
    const choices = [...this.#choices];
    return {
      id_from: this.#rules.id_from === IDS_OF_FILE ? undefined : this.#rules.id_from,
      slots: this.#rules.slots,
      date_order: this.#rules.date_order,
      decimal_mark: this.#rules.decimal_mark,
      current_stock: this.#rules.current_stock,
      column: choices.flatMap(([cell, { field, unit }]) =>
        field && field !== IGNORE ? `${field}${unit ? `(${unit})` : ""}=${cell}` : [],
      ),
      ignore_column: choices.flatMap(([cell, { field }]) => (field === IGNORE ? cell : [])),
      where: choices.flatMap(([cell, { filter }]) => (filter ? `${cell}=${filter}` : [])),
      ignore_note: [...this.#ignoredNotes.keys()],
    };
  }

  show() {
    const names = /** @type {const} */ (["column", "example", "field", "unit", "filter"]);
    const headings = names.map((name) => t(`mapping.${name}`));
    const rows = this.#columns.map((column) => this.#row(column));
    const toggle = (/** @type {Event} */ event) => {
      this.#isOpen = !(/** @type {Element} */ (event.currentTarget).parentElement?.hasAttribute("open"));
    };
    const forget = button(t("mapping.forget"), () => this.#forget());

    return (
      rows.length > 0 && [
        this.#recalled && element("p", { class: "notice" }, t("mapping.remembered"), " ", forget),
        this.#lacking.length > 0 &&
          paragraph("notice warning", t("mapping.lacks", { columns: this.#lacking.join(", ") })),
        this.needsConfirmation && [
          subheading(
            t("mapping.step"),
            button(t("mapping.confirm"), () => this.#confirm(), "main"),
          ),
          paragraph("note", t("mapping.about_step")),
        ],
        element(
          "details",
          { class: "mapping", open: this.#isOpen, "data-key": "mapping" },
          element("summary", { onclick: toggle }, t("mapping.title")),
          table(t("mapping.title"), headings, rows),
          this.#ruleChoices(),
          this.#notes.length > 0 && paragraph(null, t("mapping.about_notes")),
          this.#notes.map((note) => this.#noteBox(note)),
        ),
      ]
    );
  }

  /** @param {Column} column */
  #row({ cell, heading, example, field: detected, problem, unknown_words: words, suggestion }) {
    const name = heading || cell;
    const { field = problem ? "" : (detected ?? ""), unit = "", filter = "" } = this.#choices.get(cell) ?? {};
    const options = {
      ...(!field && { "": t(problem ? "mapping.choose" : "mapping.not_read") }),
      [IGNORE]: t("mapping.ignore"),
      ...Object.fromEntries(FIELDS.map(({ name }) => [name, t(`field.${name}`)])),
    };
    const select = choice("field", name, options, field);
    select.onchange = (event) => this.#choose(cell, { field: enteredIn(event), unit: "" });

    /** @type {(value: string, label: string, change: (text: string) => Choice) => Node} */
    const input = (value, label, change) =>
      element("input", {
        value,
        size: 12,
        "aria-label": label,
        onchange: (/** @type {Event} */ event) => this.#choose(cell, change(enteredIn(event))),
      });

    const cells = [
      [
        element("strong", {}, heading || t("mapping.no_heading")),
        ` (${cell})`,
        problem && element("div", { class: "problem" }, t(`column.${problem}`, { words })),
      ],
      example ?? "–",
      [select, suggestion && this.#suggestion(cell, field, suggestion.field)],
      hasUnit(field)
        ? [
            input(unit, t("mapping.unit_of", { column: name }), (unit) => ({ field, unit })),
            this.#choices.has(cell) && small(t("mapping.units")),
          ]
        : "–",
      input(filter, t("mapping.filter_of", { column: name }), (filter) => ({ filter })),
    ];
    return { key: cell, cells };
  }

  /** @type {(cell: string, field: string, suggested: Schemas["SheetField"]) => Node} */
  #suggestion(cell, field, suggested) {
    if (field === suggested) return element("small", { class: "suggested" }, t("mapping.suggested"));
    const label = t("mapping.use", { field: t(`field.${suggested}`) });
    return small(button(label, () => this.#choose(cell, { field: suggested })));
  }

  /** @type {(cell: string, change: Choice) => void} */
  #choose(cell, change) {
    // Each field is read from one column, so the newest choice replaces an earlier one.
    for (const [other, { field, filter }] of this.#choices) {
      if (field && field !== IGNORE && field === change.field) this.#choices.set(other, { filter });
    }
    this.#change(cell, change);
    this.#remember();
  }

  /** @type {(cell: string, change: Choice) => void} */
  #change(cell, change) {
    const changed = { ...this.#choices.get(cell), ...change };
    this.#choices.set(cell, changed);

    if (!hasUnit(changed.field)) this.#unanswered.delete(cell);
    else if (change.field) this.#unanswered.add(cell);
  }

  /** @param {Note} note */
  #noteBox(note) {
    const { cell, text } = note;
    const onchange = () => {
      if (!this.#ignoredNotes.delete(text)) this.#ignoredNotes.set(text, note);
      this.#remember();
    };
    const box = element("input", { type: "checkbox", checked: this.#ignoredNotes.has(text), onchange });
    const label = t("mapping.ignore_note", { cell, text });
    return element("label", { class: "choice", "data-key": label }, box, label);
  }

  /** The name of each column in a remembered mapping, by heading cell. It is the heading, if that is unique. */
  get #names() {
    const headings = this.#columns.map(({ heading }) => heading);
    /** @param {Column} column */
    const name = ({ cell, heading }) =>
      heading && headings.indexOf(heading) === headings.lastIndexOf(heading) ? heading : `${heading} ${cell}`;
    return new Map(this.#columns.map((column) => [column.cell, name(column)]));
  }

  /**
   * Applies the newest remembered mapping whose headings are all in this table, or else a similar one. Otherwise one
   * deleted column would silently drop the units and the rules of all others.
   */
  #recall() {
    const cells = new Map([...this.#names].map(([cell, name]) => [name, cell]));
    /** @param {Remembered} mapping */
    const lackingOf = ({ headings }) => headings.filter((name) => !cells.has(name));
    /** @param {Remembered} mapping */
    function isSimilar(mapping) {
      const { length } = mapping.headings;
      return decidesAnything(mapping) && 2 * (length - lackingOf(mapping).length) > Math.max(length, cells.size);
    }

    const all = remembered();
    this.#recalled = all.find((mapping) => lackingOf(mapping).length === 0) ?? all.find(isSimilar);
    if (!this.#recalled) return false;

    const choices = this.#recalled.choices.filter(([name]) => cells.has(name));
    this.#lacking = lackingOf(this.#recalled);
    this.#choices = new Map(choices.map(([name, choice]) => [cells.get(name) ?? "", choice]));
    this.#ignoredNotes = new Map(this.#recalled.notes.map((note) => [note.text, note]));
    this.#rules = this.#recalled.rules ?? {};
    this.#usedIdRule = this.#rules.id_from;
    this.#isAsRecalled = true;
    return true;
  }

  #remember() {
    this.#isAsRecalled = false;
    this.#store();
    this.#onChange();
  }

  /** Of an unanswered column, only the filter is stored. */
  #store() {
    const names = this.#names;
    const headings = [...names.values()];
    /** @type {Remembered["choices"]} */
    const choices = [...this.#choices].map(([cell, choice]) => [
      names.get(cell) ?? "",
      this.#unanswered.has(cell) ? { filter: choice.filter } : choice,
    ]);
    const notes = [...this.#ignoredNotes.values()];
    const { id_from: _, ...others } = this.#rules;
    const rules = this.#usedIdRule ? { ...others, id_from: this.#usedIdRule } : others;
    store([{ headings, choices, notes, rules }, ...rememberedExcept(headings)]);
  }

  #forget() {
    const headings = [...this.#names.values()];
    store(remembered().filter((one) => !one.headings.every((name) => headings.includes(name))));
    this.#recalled = undefined;
    this.#lacking = [];
    this.#isConfirmed = false;
    this.#rules = {};
    this.#usedIdRule = undefined;
    this.#unanswered.clear();
    this.#choices.clear();
    this.#ignoredNotes.clear();
    this.#onChange();
  }
}

/** @param {string | undefined} field */
const hasUnit = (field) => FIELDS.some((one) => one.hasUnit && one.name === field);

/** @type {(text: string, buttons: Child) => Node} */
const offer = (text, buttons) =>
  element("section", { class: "notice warning" }, paragraph(null, text), element("div", { class: "actions" }, buttons));

/** @param {Remembered} mapping */
const decidesAnything = ({ choices, rules = {} }) =>
  choices.some(([, { field, filter }]) => filter || (field && field !== IGNORE)) || Object.values(rules).some(Boolean);

/** @returns {Remembered[]} */
function remembered() {
  try {
    return JSON.parse(localStorage.getItem(STORAGE_KEY) ?? "[]");
  } catch {
    return [];
  }
}

/** @param {string[]} headings */
const rememberedExcept = (headings) => remembered().filter((one) => `${one.headings}` !== `${headings}`);

/** @param {Remembered[]} mappings */
const store = (mappings) => localStorage.setItem(STORAGE_KEY, JSON.stringify(mappings.slice(0, REMEMBERED_MAX)));

/** @param {Event} event */
const enteredIn = (event) => /** @type {HTMLInputElement} */ (event.currentTarget).value.trim();
