// A spreadsheet as a plan: its name, and the plan's sales that the sheet no longer describes.
//
// Invariant: no row is imported until the user has chosen what becomes of those sales. A moved slot
// would otherwise sell twice.

import { api } from "../base/api.js";
import { element } from "../base/dom.js";
import { openDialog } from "../parts/dialog.js";
import { button, link, list, moment, paragraph, table } from "../parts/parts.js";
import { t } from "../texts/language.js";
import { stopSeveral } from "./bulk.js";

/** @typedef {Schemas["SheetPlan"]["leftovers"][number]} Leftover */

/** The most promotions in one request, and in the table. */
const IDS_AT_ONCE = 200;

/** A plan's name is an ID, which has at most this many bytes. */
const NAME_BYTES_MAX = 128;

/** @param {string} plan */
export const isTooLong = (plan) => new Blob([plan]).size > NAME_BYTES_MAX;

/**
 * A file's name without its extension, and without the number that a browser gives to a copy.
 * @param {File} file
 */
const stemOf = ({ name }) => name.replace(/(\s*\(\d+\))?\.\w+$/, "").trim();

/** @param {File} file */
const storageKey = (file) => `sheet_plan ${stemOf(file)}`;

/**
 * The plan that the user has entered for a file of this name, if any.
 * @param {File} file
 */
export const enteredPlan = (file) => localStorage.getItem(storageKey(file));

/** @type {(file: File, name: string) => void} */
export const rememberPlan = (file, name) => localStorage.setItem(storageKey(file), name);

/** @param {File} file */
export const planOf = (file) => enteredPlan(file) ?? (/\.(nd)?jsonl?$/i.test(file.name) ? "" : stemOf(file));

/**
 * The time zone and the currency of the plan's last import in this browser. Both are empty for a new plan.
 * @param {string} plan
 */
export const lastUsed = (plan) => ({
  time_zone: localStorage.getItem(`sheet_zone ${plan}`) ?? "",
  currency: localStorage.getItem(`sheet_currency ${plan}`) ?? "",
});

/** @param {Values} settings */
export function rememberUsed({ plan, time_zone, currency }) {
  if (!plan) return;
  localStorage.setItem(`sheet_zone ${plan}`, time_zone);
  localStorage.setItem(`sheet_currency ${plan}`, currency);
}

/** @typedef {{ id: string, text: string }} PlanWarning */

/**
 * The plan's sales that stay on sale although their rows are filtered out.
 * @type {(plan: Preview["plan"], named: Set<Maybe<string>>) => PlanWarning[]}
 */
export const filteredSales = (plan, named) =>
  (plan?.filtered_sales ?? [])
    .filter((id) => !named.has(id))
    .map((id) => ({ id, text: t("sheet.filtered_sale", { id }) }));

/**
 * The plan's sales whose stock would double if a new row only corrects their SKU.
 * @type {(plan: Preview["plan"]) => PlanWarning[]}
 */
export const doubledSales = (plan) =>
  (plan?.leftovers ?? []).flatMap(({ promotion_id: id, sku_correction }) =>
    sku_correction ? { id, text: `${t("sheet.doubled_sale", { id })} ${t(`sku_correction.${sku_correction}`)}` } : [],
  );

/** @param {PlanWarning[]} warnings */
export const planWarnings = (warnings) =>
  warnings.length > 0 &&
  element(
    "div",
    { class: "notice warning" },
    list(
      warnings.map(({ id, text }) => [text, " ", link(t("sheet.open_sale", { id }), "promotion", { id })]),
      "names",
    ),
  );

/** The promotions of a plan that have no row. */
export class Leftovers {
  #name;
  /** @type {Map<string, Leftover>} Those that the user has yet to decide about. */
  #open;
  #obsolete;
  #newYears;
  #rows;
  #readAgain;

  /**
   * @param {Preview[]} sheets One for each way of reading the file.
   * @param {() => Promise<void>} readAgain
   */
  constructor(sheets, readAgain) {
    this.#readAgain = readAgain;
    const readings = sheets.flatMap(({ plan }) => plan ?? []);
    this.#rows = sheets.flatMap(({ rows }) => rows);
    this.#name = readings[0].name;
    this.#open = new Map(readings.flatMap(({ leftovers }) => leftovers).map((one) => [one.promotion_id, one]));
    const [first, second = first] = readings.map(({ obsolete }) => new Set(obsolete));
    this.#obsolete = new Set([...first].filter((id) => second.has(id)));
    this.#newYears = readings[0].new_years;
  }

  /** @param {Set<Maybe<string>>} named The IDs of the rows, as the user reads them. */
  undecided(named) {
    return [...this.#open.values()].filter(({ promotion_id }) => !named.has(promotion_id));
  }

  /** @param {Leftover[]} open */
  show(open) {
    const prunable = open.filter(({ obstacle }) => !obstacle);
    const selling = open.filter(({ obstacle }) => obstacle === "started" || obstacle === "has_orders");
    const rows = open.slice(0, IDS_AT_ONCE).map(({ promotion_id: id, starts_at, obstacle }) => ({
      key: id,
      cells: [link(id, "promotion", { id }), moment(starts_at), t(`obstacle.${obstacle ?? "none"}`)],
    }));

    const question = t("leftovers.question", { count: open.length });
    return element(
      "section",
      { class: "notice warning" },
      paragraph(null, element("strong", {}, question)),
      element(
        "div",
        { class: "actions" },
        prunable.length > 0 && button(t("prune.title", { count: prunable.length }), () => this.#ask("prune", prunable)),
        selling.length > 0 && button(t("leftovers.stop", { count: selling.length }), () => this.#askToStop(selling)),
        button(t("keep.title", { count: open.length }), () => this.#ask("keep", open)),
      ),
      table(question, [t("word.promotion"), t("terms.starts"), t("word.state")], rows),
    );
  }

  /** @type {(action: "prune" | "keep", chosen: Leftover[]) => Node} */
  #ask(action, chosen) {
    const ids = chosen.map(({ promotion_id }) => promotion_id);
    // Once an unread row is corrected, the next import can tell whether its sale is left over.
    const certain = ids.filter((id) => this.#open.get(id)?.obstacle !== "unread_row");

    return openDialog({
      title: t(`${action}.title`, { count: ids.length }),
      about: [list(ids, "names"), t(`${action}.about`)],
      action: t(`${action}.action`),
      danger: action === "prune",
      send: async () => {
        const skipped = await this.#send(action, certain);
        const done = ids.filter((id) => action === "keep" || !skipped.includes(id));
        for (const id of done) this.#open.delete(id);
        if (action === "prune") this.#dropOverlaps(new Set(done));

        // The preview has extended the pools over the slots that are now discarded.
        if (action === "prune" && this.#rows.some(({ is_pool }) => is_pool)) await this.#readAgain();
        return done.length;
      },
      done: (count) => t(`${action}.done`, { count }),
    });
  }

  /**
   * A sale that cannot be discarded is stopped and kept, so that the plan does not ask about it again.
   * @param {Leftover[]} chosen
   */
  #askToStop(chosen) {
    const ids = chosen.map(({ promotion_id }) => promotion_id);
    return stopSeveral(chosen, new Set(ids), async () => {
      await this.#send("keep", ids);
      for (const id of ids) this.#open.delete(id);
    });
  }

  /** @param {Set<string>} pruned */
  #dropOverlaps(pruned) {
    for (const row of this.#rows) {
      row.overlaps = row.overlaps?.filter((id) => !pruned.has(id));
      if (!row.overlaps?.length) row.warnings = row.warnings.filter((warning) => warning !== "overlaps");
    }
  }

  get isUnsaved() {
    return this.#obsolete.size + this.#newYears.length > 0;
  }

  /** Lets the plan remember the years of new rows, and forget what no row needs. */
  async save() {
    await this.#send("remember", this.#newYears);
    this.#newYears = [];
    await this.#send("forget", [...this.#obsolete]);
    this.#obsolete.clear();
  }

  /** @type {(action: Schemas["PlanAction"]["action"], ids: string[]) => Promise<string[]>} */
  async #send(action, ids) {
    const skipped = [];
    for (let at = 0; at < ids.length; at += IDS_AT_ONCE) {
      const result = await api.changePlan(this.#name, { action, promotion_ids: ids.slice(at, at + IDS_AT_ONCE) });
      skipped.push(...result.skipped);
    }
    return skipped;
  }
}
