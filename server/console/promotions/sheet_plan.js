// The sales of a plan that its sheet no longer describes, and those that staff have discarded.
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

/** The ID of the element that has the question. */
const SECTION_ID = "leftovers";

/** The promotions of a plan that differ from its sheet as a whole. */
export class Leftovers {
  #name;
  /** @type {Map<string, Leftover>} Those that the user has yet to decide about. */
  #open;
  #obsolete;
  #newYears;
  #shown;
  #readAgain;

  /**
   * @param {Schemas["SheetPlan"]} plan
   * @param {import("./sheet_check.js").ShownPreview} shown
   * @param {() => Promise<void>} readAgain
   */
  constructor({ name, leftovers, obsolete, new_years }, shown, readAgain) {
    this.#name = name;
    this.#open = new Map(leftovers.map((one) => [one.promotion_id, one]));
    this.#obsolete = obsolete;
    this.#newYears = new_years;
    this.#shown = shown;
    this.#readAgain = readAgain;
  }

  get undecided() {
    return [...this.#open.values()];
  }

  /** Stands in for the import's button, which may be far below the question. */
  pointer() {
    const count = this.#open.size;
    const scroll = () => document.getElementById(SECTION_ID)?.scrollIntoView();
    return count > 0 && button(t("leftovers.first", { count }), scroll);
  }

  show() {
    const open = this.undecided;
    if (open.length === 0) return null;

    const prunable = open.filter(({ obstacle }) => !obstacle);
    const used = open.filter(({ obstacle }) => obstacle === "started" || obstacle === "has_orders");
    const selling = used.filter(({ stopped }) => !stopped);
    const rows = open.slice(0, IDS_AT_ONCE).map(({ promotion_id: id, starts_at, obstacle }) => ({
      key: id,
      cells: [link(id, "promotion", { id }), moment(starts_at), t(`keep_reason.${obstacle ?? "none"}`)],
    }));

    const question = t("leftovers.question", { count: open.length });
    return element(
      "section",
      { class: "notice warning", id: SECTION_ID },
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
      about: [list(ids, "names"), t(`${action}.about`), action === "prune" && t("leftovers.moved")],
      action: t(`${action}.action`),
      danger: action === "prune",
      doubts: this.#shown.check,
      send: async () => {
        const skipped = await this.#send(action, certain);
        const done = ids.filter((id) => action === "keep" || !skipped.includes(id));
        for (const id of done) this.#open.delete(id);

        // The preview has counted on the sales that are now discarded.
        if (action === "prune") await this.#readAgain();
        else await this.#shown.acceptOwnChange();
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
      await this.#readAgain();
    });
  }

  /**
   * The answers about sales whose rows are filtered out. None discards them, because the filter may
   * only select one store's rows.
   * @param {{ promotion_id: string }[]} sales
   */
  answersForFiltered(sales) {
    const ids = sales.map(({ promotion_id }) => promotion_id);
    const count = ids.length;
    return [
      button(t("leftovers.stop", { count }), () => stopSeveral(sales, new Set(ids), this.#readAgain)),
      button(t("keep.title", { count }), () =>
        openDialog({
          title: t("keep.title", { count }),
          about: [list(ids, "names"), t("keep.about")],
          action: t("keep.action"),
          send: () => this.#send("keep", ids).then(this.#readAgain),
          done: () => t("keep.done", { count }),
        }),
      ),
    ];
  }

  /**
   * Offers to create discarded sales again. Once the plan forgets them, their rows are new.
   * @param {string[]} ids
   */
  offerToRecreate(ids) {
    const title = t("recreate.title", { count: ids.length });
    const ask = () =>
      openDialog({
        title,
        about: [list(ids, "names"), t("recreate.about")],
        action: t("recreate.action"),
        send: () => this.#send("forget", ids).then(this.#readAgain),
        done: () => t("recreate.done"),
      });
    return paragraph("notice", t("recreate.offer", { count: ids.length }), " ", button(title, ask));
  }

  get isUnsaved() {
    return this.#obsolete.length + this.#newYears.length > 0;
  }

  /** Lets the plan remember the years of new rows, and forget what no row needs. */
  async save() {
    await this.#send("remember", this.#newYears);
    this.#newYears = [];
    await this.#send("forget", this.#obsolete);
    this.#obsolete = [];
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
