// Imports promotions from a spreadsheet. A node reads the file, and the page previews each row.
//
// Invariant: the page imports exactly what the preview showed, and nothing if that is outdated.
// While a row is invalid, it imports nothing unless the user chooses to skip the invalid rows. A
// new layout has no preview until the user has confirmed its mapping.

import { api, Problem } from "../base/api.js";
import { element, redraw, valuesOf } from "../base/dom.js";
import { ZONE } from "../base/time.js";
import { openDialog } from "../parts/dialog.js";
import { save } from "../parts/download.js";
import { button, choice, heading, link, list, pages, paragraph, small, subheading } from "../parts/parts.js";
import { explain, mistake } from "../parts/refusal.js";
import { t } from "../texts/language.js";
import { pageOf } from "./find.js";
import { ShownPreview } from "./sheet_check.js";
import { Mapping } from "./sheet_columns.js";
import { findMoved, needsBuiltIds, SKU_AND_START } from "./sheet_ids.js";
import { Leftovers } from "./sheet_plan.js";
import {
  askAboutName,
  isTaken,
  isTooLong,
  lastUsed,
  offerOwners,
  ownerOf,
  planButtons,
  proposedPlan,
  rememberUsed,
  stemOf,
} from "./sheet_plan_name.js";
import { headline, Questions } from "./sheet_questions.js";
import {
  addsUnits,
  differs,
  doubtsOfRow,
  isPending,
  lettersOf,
  missedTerms,
  poolWarningsOf,
  rowTable,
  unreadColumns,
  unreadOf,
} from "./sheet_rows.js";
import { BYTES_MAX, importRows } from "./sheet_send.js";

/** @typedef {import("./sheet_rows.js").Row} Row */
/** @typedef {ReturnType<Questions["open"]>} OpenQuestions */

/** The most sales that a notice names. */
const NAMED_MAX = 10;

/** The encodings in which spreadsheet programs usually save text. */
const ENCODINGS = ["UTF-8", "GBK", "Big5", "Shift_JIS", "EUC-KR", "windows-1250", "windows-1251", "windows-1252"];

/** @type {Values} The options for reading the file. The time zone and the currency are never guessed. */
let settings = { time_zone: "", currency: "", plan: "" };

/** @type {Values} The time zone and the currency, if the user has entered them for this file. */
let entered = {};

/** @type {"name" | "rows" | "user"} What has selected the plan in `settings`. A file's name only proposes one. */
let planSource = "user";

/** @type {{ file?: File, sheets?: string[] }} */
let chosen = {};

/**
 * @type {Partial<Omit<Preview, "rows">> & { rows?: Row[], moved?: Row[], hasStartInIds?: boolean,
 *   shown?: ShownPreview, leftovers?: Leftovers, isNameTaken?: boolean, problem?: Problem }}
 */
let read = {};

let mapping = new Mapping(applyMapping);

let questions = new Questions();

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
    zoneField(),
    element(
      "label",
      {},
      t("field.currency"),
      element("input", { name: "currency", value: settings.currency, size: 4 }),
    ),
    formatChoice(),
    chosen.file && !/\.xlsx$/i.test(chosen.file.name) && encodingChoice(),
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
  guessNote() && paragraph("notice warning", guessNote()),
  shiftNote() && paragraph("notice warning", shiftNote()),
  read.problem && element("div", { class: "notice trouble", role: "alert" }, whyUnread(read.problem)),
  missed().length > 0 && element("div", { class: "notice trouble", role: "alert" }, list(missed())),
  mapping.show(),
  read.rows
    ? !mapping.needsConfirmation && (nameQuestion() || preview(read.rows, place))
    : chosen.file && !read.problem && paragraph("empty", t("frame.loading")),
];

const nameQuestion = () =>
  read.isNameTaken && read.plan && chosen.file && askAboutName(read.plan, chosen.file, usePlan);

function zoneField() {
  const input = element("input", { name: "time_zone", value: settings.time_zone, list: "zones" });
  const zones = Intl.supportedValuesOf("timeZone").map((value) => element("option", { value }));
  return [element("label", {}, t("sheet.zone"), input), element("datalist", { id: "zones" }, zones)];
}

function guessNote() {
  const encoding = read.guessed_encoding ?? read.problem?.told.guessed_encoding;
  return encoding && t("sheet.guessed_encoding", { encoding });
}

/** Only the browser of the last import remembers its time zone, so a colleague may well choose another. */
function shiftNote() {
  const minutes = read.plan?.shift_minutes;
  if (!minutes) return null;
  return t(minutes < 0 ? "sheet.starts_earlier" : "sheet.starts_later", { hours: Math.abs(minutes) / 60 });
}

/** The columns that look like terms of the sale, but are not imported. */
const missed = () => missedTerms(read.columns ?? []);

/** @param {Problem} problem */
function whyUnread(problem) {
  const { field } = problem.told;
  if (field === "time_zone") return explain(mistake(field, t("cell.unknown_zone")), t("word.zone"));
  if (field === "currency") return explain(mistake(field, t("mistake.currency")), t("field.currency"));
  if (field === "column") return explain(mistake(field, t("mapping.invalid")));
  if (problem.code === "time_zone_needed") {
    return [explain(problem), button(t("sheet.use_zone", { zone: ZONE }), useOwnZone)];
  }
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

function encodingChoice() {
  const options = { "": t("sheet.any_encoding"), ...Object.fromEntries(ENCODINGS.map((name) => [name, name])) };
  const label = t("sheet.encoding");
  return element("label", {}, label, choice("encoding", label, options, settings.encoding));
}

/** @param {string[]} sheets */
function sheetChoice(sheets) {
  const options = { "": "–", ...Object.fromEntries(sheets.map((name) => [name, name])) };
  return element("label", {}, t("sheet.sheet"), choice("sheet", t("sheet.sheet"), options, settings.sheet));
}

/** @param {{ target: HTMLInputElement }} event */
function choose({ target }) {
  const file = target.files?.[0];
  const isCorrection = file && chosen.file && stemOf(file) === stemOf(chosen.file);
  const plan = (isCorrection && settings.plan) || (file ? proposedPlan(file) : "");
  if (chosen.file && !isCorrection) entered = {};

  chosen = { file };
  settings.sheet = "";
  settings.encoding = "";
  proposePlan(plan);
  mapping = new Mapping(applyMapping);
  // Clearing the input lets the user choose the same file again after correcting it.
  target.value = "";
  readFile();
}

/** @param {Event} event */
function changeSettings(event) {
  const before = settings;
  settings = valuesOf(event.currentTarget);
  /** @param {string} name */
  const isChanged = (name) => (before[name] ?? "") !== (settings[name] ?? "");

  for (const name of ["time_zone", "currency"].filter(isChanged)) entered[name] = settings[name];
  if (isChanged("sheet") || isChanged("encoding")) mapping = new Mapping(applyMapping);
  if (isChanged("sheet")) planSource = "name";
  if (isChanged("plan")) usePlan(settings.plan);
  else readFile();
}

function useOwnZone() {
  entered.time_zone = ZONE;
  settings.time_zone = ZONE;
  readFile();
}

/**
 * Proposes a plan, and fills in what this browser last used for it.
 * @param {string} plan
 */
function proposePlan(plan) {
  settings = { ...settings, plan, ...lastUsed(plan), ...entered };
  planSource = "name";
}

/**
 * Selects a plan, and fills in what this browser last used for it. Without a plan, the file keeps its settings.
 * @type {(plan: string, source?: typeof planSource) => Promise<void>}
 */
function usePlan(plan, source = "user") {
  settings = { ...settings, plan, ...(plan && lastUsed(plan)), ...entered };
  planSource = source;
  return readFile();
}

/**
 * With other IDs or filters, the rows may no longer belong to the plan that they have selected. The file keeps the time
 * zone and the currency in which the user has seen it.
 */
function applyMapping() {
  if (planSource === "rows" && chosen.file) {
    settings = { ...settings, plan: proposedPlan(chosen.file) };
    planSource = "name";
  }
  readFile();
}

/** Shows the first page of a new preview. */
function readFile() {
  location.hash = "sheet";
  return renewPreview();
}

/**
 * It keeps the address, because another one would close an open dialog.
 * @returns {Promise<void>}
 */
async function renewPreview() {
  reading.abort();
  reading = new AbortController();
  const { signal } = reading;

  read = {};
  questions = new Questions();
  redraw();
  if (!chosen.file) return;

  try {
    if (isTooLong(settings.plan)) throw mistake("plan", t("sheet.plan_too_long"));
    if (chosen.file.size > BYTES_MAX) throw new Problem({ code: "file_too_large" });
    const bytes = await chosen.file.arrayBuffer().catch(() => Promise.reject(new Problem({ code: "file_changed" })));
    const body = new Blob([bytes]);
    const query = { ...settings, ...mapping.query, accept_suggestions: true, update: true };
    let sheet = await api.previewSheet(query, body, signal);

    // An export shows the promotions as they are, with every edit by hand, so it is not a plan.
    if (planSource === "name" && sheet.is_export && sheet.plan) return usePlan("");
    if (mapping.update(sheet, false)) return readFile();

    // Only the node's reading of the file shows which IDs it needs.
    const buildsIds = mapping.hasAutomaticIds && needsBuiltIds(sheet);
    if (buildsIds) {
      query.id_from = SKU_AND_START;
      sheet = await api.previewSheet(query, body, signal);
    }

    const owner = planSource === "name" && ownerOf(sheet);
    if (owner && owner !== settings.plan) return usePlan(owner, "rows");
    if (owner) planSource = "rows";

    const hasStartInIds = Boolean(query.id_from || query.slots);
    const moved = hasStartInIds ? [] : await findMoved(sheet.rows, signal);
    const shown = new ShownPreview(sheet, () => api.previewSheet(query, body), renewPreview);
    read = {
      ...sheet,
      shown,
      moved,
      hasStartInIds,
      isNameTaken: planSource === "name" && Boolean(sheet.plan) && isTaken(sheet),
      leftovers: sheet.plan && new Leftovers(sheet.plan, shown, readFile),
    };
  } catch (thrown) {
    if (signal.aborted) return;
    const problem = Problem.of(thrown);
    read = { problem };
    if (mapping.update(problem.told, true)) return readFile();
    chosen.sheets = problem.told.sheets ?? chosen.sheets;
    if (problem.isAboutToken) dispatchEvent(new Event("token"));
  }

  redraw();
}

/**
 * The rows that need a look come first, so that they are visible in a long file too.
 * @param {Row} row
 */
function rankOf(row) {
  if (row.outcome === "refused") return 0;
  if (row.outcome === "changed" || row.outcome === "updated") return 1;
  return differs(row) ? 2 : 3;
}

/** @type {(all: Row[], place: Place) => Child} */
function preview(all, place) {
  const rows = questions.chosen(all);
  const open = questions.open(read.questions ?? [], rows);
  const undecided = read.leftovers?.undecided ?? [];
  const outcomes = Map.groupBy(rows, ({ outcome }) => outcome);
  const [pending, bad, differing] = [rows.filter(isPending), outcomes.get("refused") ?? [], rows.filter(differs)];
  const summary = [...outcomes].map(([outcome, { length }]) => t(`sheet.${outcome}`, { count: length }));

  // Each column is named once: as a missed term, with a sample, or in this list.
  const named = unreadColumns(rows);
  const unnamed = read.ignored?.filter(({ cell }) => !named.has(lettersOf(cell)));
  const ignored = unnamed?.map(({ heading, cell }) => `${heading} (${cell})`).join(", ");
  const [sheets, totals] = [read.ignored_sheets?.join(", "), read.total_rows?.join(", ")];
  const [unread, filtered] = [unreadOf(rows, read.columns), read.filtered_rows?.length ?? 0];
  const oldRows = read.plan?.old_rows.join(", ");

  const current = rows.filter(({ outcome }) => outcome !== "past");
  const page = pageOf(
    current.sort((one, other) => rankOf(one) - rankOf(other)),
    place.after,
  );

  const isOnlyPlanBehind = pending.length === 0 && (unrecorded().length > 0 || read.leftovers?.isUnsaved);
  const needsAction = open.has("unread_term") || (read.plan && open.has("filtered_out"));
  const isDecided = undecided.length === 0 && !needsAction;
  const kept = read.plan?.kept_sales ?? [];
  return [
    !read.hasStartInIds && mapping.offerStartInIds(rows, read.moved ?? []),
    mapping.offers(rows),
    offerOwners(rows, usePlan),
    read.leftovers?.show(),
    questions.show(open, alternatives(open, rows)),
    read.plan?.discarded && read.leftovers?.offerToRecreate(read.plan.discarded),
    kept.length > 0 && paragraph("notice", t("sheet.kept_sales", { count: kept.length, ids: firstOf(kept) })),
    isDecided && isOnlyPlanBehind && paragraph("notice warning", t("sheet.plan_behind")),
    subheading(
      summary.join(" · "),
      outcomes.has("created") && link(t("sheet.see_them"), "promotions", { sort: "latest" }, "button"),
      read.leftovers?.pointer(),
      isDecided && isOnlyPlanBehind && button(t("sheet.save_plan"), askToSavePlan, "main"),
      isDecided && pending.length > 0 && button(wordsFor(pending).title, () => ask(pending, bad.length, open), "main"),
    ),
    differing.length > 0 && paragraph("notice warning", t("sheet.differing", { count: differing.length })),
    unread.length > 0 && element("div", { class: "notice warning" }, list(unread)),
    oldRows && paragraph("notice warning", t("sheet.old_rows", { rows: oldRows })),
    ignored && paragraph("notice", t("sheet.ignored", { columns: ignored })),
    sheets && paragraph("notice", t("sheet.ignored_sheets", { sheets })),
    totals && paragraph("notice", t("sheet.total_rows", { rows: totals })),
    filtered > 0 && paragraph("notice", t("sheet.filtered_rows", { count: filtered })),
    Boolean(read.past_slots) && paragraph("notice", t("sheet.past_slots", { count: read.past_slots })),
    Boolean(read.skipped_slots) && paragraph("notice warning", t("sheet.skipped_slots", { count: read.skipped_slots })),
    rowTable(page.rows),
    pages(place, page.next),
  ];
}

/** @param {string[]} ids */
const firstOf = (ids) => ids.slice(0, NAMED_MAX).join(", ") + (ids.length > NAMED_MAX ? ", …" : "");

/**
 * What the user can do about a question, instead of confirming it.
 * @type {(open: OpenQuestions, rows: Row[]) => Partial<Record<Doubt, Child>>}
 */
function alternatives(open, rows) {
  const plans = rows.flatMap(({ other_sales = [] }) => other_sales.map(({ plan }) => plan));
  const correction = read.plan?.leftovers.find(({ sku_correction }) => sku_correction)?.sku_correction;
  return {
    unread_term: t("sheet.decide_terms"),
    corrected_sku: t(`sku_correction.${correction ?? "update_and_restore"}`),
    repeats_leftover: [t("leftovers.replaced"), " ", t("leftovers.moved")],
    other_sales: planButtons(plans, usePlan),
    filtered_out: read.leftovers?.answersForFiltered(open.get("filtered_out")?.map(({ sale }) => sale) ?? []),
  };
}

/** The rows that change no promotion, but that the plan has yet to record. */
const unrecorded = () =>
  read.rows?.filter((row) => row.unrecorded && ["exists", "removed", "ended"].includes(row.outcome)) ?? [];

/** @param {Row} row */
const poolCount = ({ promotion }) => promotion?.pools?.length ?? 0;

/**
 * The parameters with which rows of the file are imported.
 * @type {(update: boolean) => Query}
 */
const importQuery = (update) => ({ update, current_stock: update && read.current_stock, plan: read.plan?.name });

const askToSavePlan = () =>
  openDialog({
    title: t("sheet.save_plan"),
    about: [t("sheet.about_saving")],
    action: t("sheet.save_plan"),
    doubts: read.shown?.check,
    send: importer([], importQuery(true)),
    done: () => t("sheet.plan_saved"),
  });

/**
 * What the button and its dialog call the import of these rows.
 * @param {Row[]} rows
 */
function wordsFor(rows) {
  const changed = rows.filter(({ outcome }) => outcome === "changed").length;
  const count = rows.length - changed;
  if (changed === 0) return { title: t("sheet.create", { count }), action: t("create.action") };
  if (count === 0) return { title: t("sheet.update", { count: changed }), action: t("sheet.update_action") };
  return { title: t("sheet.update_and_create", { changed, count }), action: t("sheet.import_action") };
}

/**
 * Has the user confirm the page's questions, and then updates and creates the promotions.
 * @type {(rows: Row[], bad: number, open: OpenQuestions) => Node}
 */
function ask(rows, bad, open) {
  const update = rows.some(({ outcome }) => outcome === "changed");
  const newSale = rows.find(({ outcome, is_pool }) => outcome === "valid" && !is_pool);

  const others = rows.flatMap(doubtsOfRow).filter((doubt) => !open.has(doubt));
  const doubts = [
    ...[...open, ...Map.groupBy(others, (doubt) => doubt)].map(([code, { length }]) => headline(code, length)),
    // A changed pool may also stop a sale whose own row is unchanged.
    ...new Set(read.rows?.flatMap(poolWarningsOf)),
    ...unreadOf(rows, read.columns),
  ];

  const boxes = [
    ...(open.size > 0 ? [{ name: "confirmed", label: t("dialog.meant") }] : []),
    ...(bad > 0 ? [{ name: "skip_bad", label: t("sheet.skip_bad", { count: bad }) }] : []),
  ];
  return openDialog({
    ...wordsFor(rows),
    about: [
      t("sheet.as_shown"),
      update && !read.plan && t("sheet.without_plan"),
      update && t(read.current_stock ? "sheet.stock_is_current" : "sheet.stock_by_difference"),
      newSale && t("sheet.set_aside_new", { id: newSale.promotion_id }),
      !read.current_stock && rows.some(addsUnits) && t("sheet.set_aside"),
      doubts.length > 0 && element("div", { class: "notice warning" }, list(doubts)),
    ],
    fields: boxes.map((box) => ({ ...box, type: "checkbox", required: true })),
    doubts: read.shown?.check,
    send: importer(rows, importQuery(update)),
    done: () =>
      [...Map.groupBy(rows, ({ outcome }) => outcome)]
        .map(([outcome, { length }]) => t(`sheet.${outcome}`, { count: length }))
        .join(" · "),
  });
}

/**
 * Returns the function that imports the rows and saves the plan. It stays with the preview that is
 * shown now, even if the file is read again.
 * @type {(rows: Row[], query: Query) => (values: Values, tell: (progress: string) => void) => Promise<void>}
 */
function importer(rows, query) {
  const [ofPlan, { leftovers }] = [unrecorded(), read];
  // A pool must exist before its members, wherever its row is. Corrections are the most urgent.
  const inOrder = rows.toSorted((one, other) => poolCount(one) - poolCount(other) || rankOf(one) - rankOf(other));
  const all = [...inOrder, ...ofPlan];
  const [used, usedMapping] = [settings, mapping];
  return async (_, tell) => {
    rememberUsed(used);
    if (rows.length > 0) usedMapping.accept();

    await importRows(all, query, (count) => tell(t("sheet.progress", { count, all: all.length })));
    await leftovers?.save();
  };
}
