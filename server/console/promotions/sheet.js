// Imports promotions from a spreadsheet. A node reads the file, and the page previews each row.
//
// Invariant: the page imports exactly what the preview showed. While a row is invalid, it imports
// nothing unless the user chooses to skip the invalid rows. A new layout has no preview until the
// user has confirmed its mapping.

import { api, Problem } from "../base/api.js";
import { element, redraw, valuesOf } from "../base/dom.js";
import { ZONE } from "../base/time.js";
import { openDialog } from "../parts/dialog.js";
import { save } from "../parts/download.js";
import { button, choice, heading, link, list, pages, paragraph, small, subheading } from "../parts/parts.js";
import { explain, mistake } from "../parts/refusal.js";
import { t } from "../texts/language.js";
import { pageOf } from "./find.js";
import { Mapping } from "./sheet_columns.js";
import { enteredPlan, Leftovers, otherPlans, planOf, rememberPlan } from "./sheet_plan.js";
import { ID_WITH_START, isMoved, Repeats } from "./sheet_repeats.js";
import { doubtsOfRow, lettersOf, missedTerms, rowTable, unreadColumns, unreadOf } from "./sheet_rows.js";

/** @typedef {import("./sheet_rows.js").Row} Row */

/** The maximum request body. A node disconnects on more, which a browser reports as a network error. */
const BYTES_MAX = 1 << 20;

/** The maximum number of rows that one request creates. */
const ROWS_AT_ONCE = 200;

/** @type {Values} The options for reading the file. */
let settings = { time_zone: ZONE, currency: "", plan: "" };

/** @type {{ file?: File, sheets?: string[] }} */
let chosen = {};

/** @type {Partial<Omit<Preview, "rows">> & { rows?: Row[], repeats?: Repeats, leftovers?: Leftovers, problem?: Problem }} */
let read = {};

let mapping = new Mapping(readFile);

let reading = new AbortController();

export const needs = "change_promotions";

export const title = () => t("sheet.title");

/** The file is read when it is chosen, not every second. */
export const load = async () => null;

/** @type {View["show"]} */
export const show = (_, place) => [
  heading(title(), button(t("sheet.template"), saveTemplate)),
  element(
    "label",
    { class: "drop" },
    element("strong", {}, chosen.file?.name ?? t("sheet.choose")),
    small(t(chosen.file ? "sheet.choose_again" : "sheet.about")),
    element("input", { name: "file", type: "file", onchange: choose }),
  ),
  element(
    "form",
    { class: "filters", onchange: changeSettings },
    element("label", {}, t("sheet.zone"), element("input", { name: "time_zone", value: settings.time_zone })),
    element(
      "label",
      {},
      t("field.currency"),
      element("input", { name: "currency", value: settings.currency, size: 4, placeholder: "CNY" }),
    ),
    formatChoice(),
    chosen.sheets && sheetChoice(chosen.sheets),
    chosen.file &&
      element(
        "label",
        { "data-key": `plan ${settings.plan}` },
        t("sheet.plan"),
        element("input", { name: "plan", value: settings.plan, size: 12 }),
      ),
  ),
  chosen.file && paragraph("note", t(settings.plan ? "sheet.about_plan" : "sheet.without_plan")),
  read.problem && element("div", { class: "notice trouble", role: "alert" }, whyUnread(read.problem)),
  missed().length > 0 && element("div", { class: "notice trouble", role: "alert" }, list(missed())),
  mapping.show(),
  read.repeats
    ? !mapping.needsConfirmation && [read.repeats.show(), preview(read.repeats, place)]
    : chosen.file && !read.problem && paragraph("empty", t("frame.loading")),
];

/** The columns that look like terms of the sale, but are not imported. */
const missed = () => missedTerms(read.columns ?? []);

/** @param {Problem} problem */
function whyUnread(problem) {
  const { field } = problem.told;
  if (field === "time_zone") return explain(mistake(field, t("cell.unknown_zone")), t("word.zone"));
  if (field === "currency") return explain(mistake(field, t("mistake.currency")), t("field.currency"));
  if (field === "column") return explain(mistake(field, t("mapping.invalid")));
  if (problem.code !== "headings_missing") return explain(problem);
  // A SKU serves as the ID too, and without one, no product page finds the sale.
  const names = (problem.told.missing ?? []).map((name) =>
    t(name === "promotion_id" ? "mapping.sku_or_id" : `field.${name}`),
  );
  const fields = names.join(", ");
  return [explain(problem), paragraph("problem", t("mapping.missing", { fields }))];
}

/** Excel needs the byte-order mark to recognise the file as UTF-8. */
const saveTemplate = () => save(`${t("promotions.title")}.csv`, new Blob([`\ufeff${t("sheet.headings")}\r\n`]));

function formatChoice() {
  const options = { "": t("sheet.any_format"), shopify: "Shopify", woocommerce: "WooCommerce" };
  return element("label", {}, t("sheet.format"), choice("mapping", t("sheet.format"), options, settings.mapping));
}

/** @param {string[]} sheets */
function sheetChoice(sheets) {
  const options = { "": "–", ...Object.fromEntries(sheets.map((name) => [name, name])) };
  return element("label", {}, t("sheet.sheet"), choice("sheet", t("sheet.sheet"), options, settings.sheet));
}

/** @param {{ target: HTMLInputElement }} event */
function choose({ target }) {
  chosen = { file: target.files?.[0] };
  settings.sheet = "";
  settings.plan = chosen.file ? planOf(chosen.file) : "";
  mapping = new Mapping(readFile);
  // Clearing the input lets the user choose the same file again after correcting it.
  target.value = "";
  readFile();
}

/** @param {Event} event */
function changeSettings(event) {
  const { sheet = "", plan } = settings;
  settings = valuesOf(event.currentTarget);
  if (chosen.file && plan !== settings.plan) rememberPlan(chosen.file, settings.plan);
  if (sheet !== (settings.sheet ?? "")) mapping = new Mapping(readFile);
  readFile();
}

/** @param {string} name */
function usePlan(name) {
  settings.plan = name;
  if (chosen.file) rememberPlan(chosen.file, name);
  readFile();
}

/** @returns {Promise<void>} */
async function readFile() {
  reading.abort();
  reading = new AbortController();
  const { signal } = reading;
  read = {};
  location.hash = "sheet";
  redraw();
  if (!chosen.file) return;
  try {
    if (chosen.file.size > BYTES_MAX) throw new Problem({ code: "file_too_large" });
    const bytes = await chosen.file.arrayBuffer().catch(() => Promise.reject(new Problem({ code: "file_changed" })));
    const query = { ...settings, ...mapping.query, accept_suggestions: true, update: true };
    const sheet = await api.previewSheet(query, new Blob([bytes]), signal);
    // An export shows the promotions as they are, with every edit by hand, so it is not a plan.
    if (sheet.is_export && sheet.plan && !enteredPlan(chosen.file)) {
      settings.plan = "";
      return readFile();
    }
    if (mapping.update(sheet, false)) return readFile();
    const mayRepeat = !query.id_from && !query.slots && sheet.columns.length > 0 && sheet.rows.some(isMoved);
    const other =
      mayRepeat && (await api.previewSheet({ ...query, id_from: ID_WITH_START }, new Blob([bytes]), signal));
    const leftovers = sheet.plan && new Leftovers(other ? [sheet, other] : [sheet], readFile);
    read = { ...sheet, leftovers, repeats: new Repeats(sheet.rows, other ? other.rows : []) };
  } catch (thrown) {
    if (signal.aborted) return;
    const problem = Problem.of(thrown);
    // No plan exists until an upgrade is final. Any other 503 must not turn the plan off.
    if (settings.plan && !enteredPlan(chosen.file) && problem.message.includes("needs peer protocol")) {
      settings.plan = "";
      return readFile();
    }
    read = { problem };
    if (mapping.update(problem.told, true)) return readFile();
    chosen.sheets = problem.told.sheets ?? chosen.sheets;
    if (problem.isAboutToken) dispatchEvent(new Event("token"));
  }
  redraw();
}

/** @type {(repeats: Repeats, place: Place) => Child} */
function preview({ rows, ids }, place) {
  const undecided = read.leftovers?.undecided(ids) ?? [];
  const outcomes = Map.groupBy(rows, ({ outcome }) => outcome);
  const [good, changed, bad] = /** @type {const} */ (["valid", "changed", "refused"]).map(
    (name) => outcomes.get(name) ?? [],
  );
  const summary = [...outcomes].map(([outcome, { length }]) => t(`sheet.${outcome}`, { count: length }));
  // Each column is named once: as a missed term, with a sample, or in this list.
  const named = unreadColumns(rows);
  const unnamed = read.ignored?.filter(({ cell }) => !named.has(lettersOf(cell)));
  const ignored = unnamed?.map(({ heading, cell }) => `${heading} (${cell})`).join(", ");
  const [sheets, totals] = [read.ignored_sheets?.join(", "), read.total_rows?.join(", ")];
  const [unread, filtered] = [unreadOf(rows, read.columns), read.filtered_rows?.length ?? 0];
  const oldRows = read.plan?.old_rows.join(", ");
  // Invalid rows come first, so that they are visible in a long file too.
  const page = pageOf(
    [...bad, ...rows.filter(({ outcome }) => outcome !== "refused" && outcome !== "past")],
    place.after,
  );
  const isOnlyPlanBehind = good.length + changed.length === 0 && (unrecorded().length > 0 || read.leftovers?.isUnsaved);
  return [
    mapping.offers(rows),
    otherPlans(bad, usePlan),
    undecided.length > 0 && read.leftovers?.show(undecided),
    subheading(
      summary.join(" · "),
      outcomes.has("created") && link(t("sheet.see_them"), "promotions", { sort: "latest" }, "button"),
      undecided.length === 0 && [
        isOnlyPlanBehind && button(t("sheet.save_plan"), askToSavePlan, "main"),
        changed.length > 0 &&
          button(t("sheet.update", { count: changed.length }), () => ask(changed, bad.length, true)),
        good.length > 0 &&
          button(t("sheet.create", { count: good.length }), () => ask(good, bad.length, false), "main"),
      ],
    ),
    unread.length > 0 && element("div", { class: "notice warning" }, list(unread)),
    oldRows && paragraph("notice warning", t("sheet.old_rows", { rows: oldRows })),
    ignored && paragraph("notice", t("sheet.ignored", { columns: ignored })),
    sheets && paragraph("notice", t("sheet.ignored_sheets", { sheets })),
    totals && paragraph("notice", t("sheet.total_rows", { rows: totals })),
    filtered > 0 && paragraph("notice", t("sheet.filtered_rows", { count: filtered })),
    Boolean(read.past_slots) && paragraph("notice", t("sheet.past_slots", { count: read.past_slots })),
    rowTable(page.rows),
    pages(place, page.next),
  ];
}

/** The rows that change no promotion, but that the plan has yet to record. */
const unrecorded = () =>
  read.repeats?.rows.filter((row) => row.unrecorded && ["exists", "removed", "ended"].includes(row.outcome)) ?? [];

async function savePlan() {
  const rows = unrecorded();
  for (let at = 0; at < rows.length; at += ROWS_AT_ONCE) await send(rows.slice(at, at + ROWS_AT_ONCE), true);
  await read.leftovers?.save();
}

const askToSavePlan = () =>
  openDialog({
    title: t("sheet.save_plan"),
    about: [t("sheet.about_saving")],
    action: t("sheet.save_plan"),
    send: savePlan,
    done: () => t("sheet.plan_saved"),
  });

/** @param {Row} row */
const poolCount = ({ promotion }) => promotion?.pools?.length ?? 0;

/**
 * Asks once, and then creates or updates the promotions.
 * @type {(rows: Row[], bad: number, update: boolean) => Node}
 */
function ask(rows, bad, update) {
  const done = update ? "updated" : "created";
  return openDialog({
    title: t(update ? "sheet.update" : "sheet.create", { count: rows.length }),
    about: update
      ? [t("sheet.as_changed"), t(read.current_stock ? "sheet.stock_is_current" : "sheet.stock_by_difference")]
      : [t("sheet.as_shown")],
    fields: bad
      ? [{ name: "skip_bad", label: t("sheet.skip_bad", { count: bad }), type: "checkbox", required: true }]
      : [],
    action: t(update ? "sheet.update_action" : "create.action"),
    doubts: () => [
      ...missed(),
      ...[...Map.groupBy(rows.flatMap(doubtsOfRow), (doubt) => doubt)].map(([doubt, { length }]) =>
        t("sheet.doubt", { doubt: t(`doubt.${doubt}`), count: length }),
      ),
      ...unreadOf(rows, read.columns),
    ],
    send: async (_, tell) => {
      // A pool must exist before its members, wherever its row is.
      const inOrder = rows.toSorted((one, other) => poolCount(one) - poolCount(other));
      for (let at = 0; at < rows.length; at += ROWS_AT_ONCE) {
        tell(t(`sheet.${done}`, { count: at }));
        await send(inOrder.slice(at, at + ROWS_AT_ONCE), update);
      }
      await savePlan();
    },
    done: () => t(`sheet.${done}`, { count: rows.filter(({ outcome }) => outcome === done).length }),
  });
}

/**
 * Imports the promotions, and records the result in each row.
 * @type {(rows: Row[], update: boolean) => Promise<void>}
 */
async function send(rows, update) {
  const lines = new Blob(rows.map(({ promotion }) => `${JSON.stringify(promotion)}\n`));
  if (lines.size > BYTES_MAX && rows.length > 1) {
    for (const row of rows) await send([row], update);
    return;
  }
  for (const [at, result] of (
    await api.importPromotions(lines, { update, current_stock: update && read.current_stock, plan: read.plan?.name })
  ).entries()) {
    if ("outcome" in result)
      Object.assign(rows[at], { outcome: result.outcome, changes: result.changes, unrecorded: false });
    // The row stays valid, because it is safe to retry an import.
    else if (result.status >= 429) throw new Problem(result);
    else Object.assign(rows[at], { outcome: "refused", problems: [result] });
  }
}
