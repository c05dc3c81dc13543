// The rows of a spreadsheet as the node has read them, with their problems and warnings.

import { element } from "../base/dom.js";
import { count } from "../base/format.js";
import { badge, link, moment, momentAndHowFar, numbers, small, table } from "../parts/parts.js";
import { t, textIfKnown } from "../texts/language.js";
import { changeText, label, valueText } from "./audit.js";
import { flags, limit, prices } from "./cells.js";
import { poolText } from "./doubts.js";

/** @typedef {Preview["rows"][number]} Read */
/** @typedef {{ outcome: Read["outcome"] | "created" | "updated", importWarnings?: Doubt[] }} Result */
/** @typedef {Omit<Read, "outcome"> & Result} Row */

/**
 * Whether importing the row creates or changes its promotion.
 * @param {Row} row
 */
export const isPending = ({ outcome }) => outcome === "valid" || outcome === "changed";

/**
 * Whether the promotion will have other values than the row.
 * @param {Row} row
 */
export const differs = ({ outcome, live }) => outcome !== "refused" && Boolean(live?.differences.length);

/** @param {Row} row */
export const hasUnreadTerm = ({ questions = [] }) => questions.includes("unread_term");

/** @param {Row} row */
export const addsUnits = ({ changes = [] }) =>
  changes.some((change) => change.field === "quantity" && Number(change.new) > Number(change.old));

/** These are shown once for the whole sheet, with their details. */
const OF_SHEET = ["unread_term", "unread_content", "short_last_line", "other_sales", "idle_pool"];

/**
 * The row's warnings, including those that are questions.
 * @param {Row} row
 */
export function doubtsOfRow({ warnings, unread = [] }) {
  const shown = [...OF_SHEET, ...unread.map(({ code }) => code)];
  return warnings.filter((warning) => !shown.includes(warning));
}

/**
 * The sentences about the pools that will keep the row's promotion from selling.
 * @param {Row} row
 */
export const poolWarningsOf = ({ pool_warnings = [] }) => pool_warnings.map(poolText);

/** @param {Maybe<string>} cell */
export const lettersOf = (cell) => cell?.replace(/\d+$/, "") ?? "";

/**
 * The letters of the columns that have values but are neither imported nor left out on purpose.
 * @param {Row[]} rows
 */
export const unreadColumns = (rows) =>
  new Set(
    rows.flatMap(({ unread = [] }) =>
      unread.filter(({ code }) => code === "unread_remark").map(({ cell }) => lettersOf(cell)),
    ),
  );

/** @param {Maybe<string>} field */
const isStart = (field) => field === "starts_at" || field === "start_date";

/**
 * One sentence for each column that looks like a term of the sale but is not imported. A missed
 * start comes first, because it puts the goods on sale at once.
 * @param {Schemas["SheetColumn"][]} columns
 */
export function missedTerms(columns) {
  const hasStart = columns.some(({ field }) => isStart(field));
  const missed = columns.flatMap(({ field, suggestion, ...column }) =>
    !field && suggestion ? { ...column, ...suggestion } : [],
  );
  missed.sort((one, other) => Number(isStart(other.field)) - Number(isStart(one.field)));
  return missed.map(({ field, cell, heading, example }) => {
    const fillings = { column: lettersOf(cell), heading, example, field: t(`field.${field}`) };
    return t(isStart(field) && !hasStart ? "sheet.missed_start" : "sheet.missed_term", fillings);
  });
}

/**
 * The other content of the rows that is not imported. A column appears once, with its first value.
 * @type {(rows: Row[], columns?: Schemas["SheetColumn"][]) => string[]}
 */
export function unreadOf(rows, columns = []) {
  const all = rows.flatMap(({ unread }) => unread ?? []);
  const kinds = Map.groupBy(all, ({ code, cell, heading, text }) =>
    heading === undefined ? `${code} ${cell ?? text}` : lettersOf(cell),
  );
  for (const { cell, suggestion } of columns) if (suggestion) kinds.delete(lettersOf(cell));
  return [...kinds.values()].map(([first]) => t("sheet.unread", { what: unreadText(first) }));
}

/** @param {Schemas["SheetUnread"]} unread */
function unreadText({ cell, heading, text }) {
  const what = heading ? t("word.named", { name: heading, text }) : text;
  return cell ? `${what} (${cell})` : `${t("sheet.sheet")} ${what}`;
}

/** @param {Row[]} rows */
export function rowTable(rows) {
  const { bad, good } = Object.groupBy(rows, ({ outcome }) => (outcome === "refused" ? "bad" : "good"));
  const first = [t("word.promotion"), numbers(t("sheet.row")), t("sheet.outcome")];
  const figures = [t("field.quantity"), t("field.promotion_price"), t("field.per_pin")].map(numbers);
  return [
    bad && table(t("state.refused"), [...first, t("sheet.problem")], bad.map(badRow)),
    good && table(t("promotions.title"), [...first, ...figures, t("terms.starts"), t("terms.ends")], good.map(goodRow)),
  ];
}

/** @param {Row} row */
const badRow = ({ row, promotion_id, outcome, problems, other_plan: name }) => ({
  cells: [
    element("strong", {}, promotion_id ?? "–"),
    String(row),
    badge(outcome),
    name ? t("sheet.other_plan", { name }) : problems.map(problemText),
  ],
});

/** @param {Row["problems"][number]} problem */
function problemText({ code, cell, heading, text, detail }) {
  const kind = code === "missing" && !cell ? "missing_column" : code;
  const what = textIfKnown(`cell.${kind}`, { detail }) ?? textIfKnown(`refusal.${code}`) ?? detail;
  const where = cell && [element("strong", {}, cell), " ", heading, " ", text && element("code", {}, text), " "];
  return element("div", {}, where, element("span", { class: "problem" }, what));
}

/** @param {Terms["limits"]} limits */
const otherLimits = (limits) =>
  /** @type {const} */ (["per_order", "per_ip"]).map(
    (name) => Boolean(limits?.[name]) && small(t("word.named", { name: t(`field.${name}`), text: limits?.[name] })),
  );

/**
 * Explains a total that staff have changed, so that nobody corrects the sheet to agree with it.
 * @param {{ total: number, added_by_hand: number }} units
 */
export const unitsText = ({ total, added_by_hand: added }) =>
  t(added > 0 ? "sheet.added_by_hand" : "sheet.removed_by_hand", {
    name: t("field.quantity"),
    total: count(total),
    sheet: count(total - added),
    units: count(Math.abs(added)),
  });

/** @type {(difference: Schemas["LivePromotion"]["differences"][number], row: Row) => Node} */
function differenceText(difference, { promotion, live }) {
  const { field } = difference;
  if (field === "quantity" && live?.added_by_hand && difference.sheet === live.quantity - live.added_by_hand) {
    return small(unitsText({ total: live.quantity, added_by_hand: live.added_by_hand }));
  }

  const value = valueText(field, difference.live, live?.price?.currency ?? "");
  const sheet = valueText(field, difference.sheet, promotion?.price?.currency ?? "");
  return element("small", { class: "doubt" }, t("sheet.difference", { name: label(field), value, sheet }));
}

/**
 * A row as its promotion will be after the import.
 * @param {Row} row
 */
function goodRow(row) {
  /** @type {Terms} */
  const terms = { ...row.promotion, ...row.live };
  const { promotion_id: id = "", title, sku_ids, quantity, starts_at, ends_at, limits } = terms;
  const { state, differences = [] } = row.live ?? {};
  /** @type {(name: string, cell: Child) => Child} */
  const marked = (name, cell) =>
    differences.some(({ field }) => field.startsWith(name)) ? element("div", { class: "differs" }, cell) : cell;

  const isNew = row.outcome === "valid";
  const currency = terms.price?.currency ?? "";
  const oldCurrency = String(row.changes?.find(({ field }) => field === "price.currency")?.old ?? currency);
  const changes = row.changes?.map((change) => element("div", {}, changeText(change, currency, { oldCurrency })));
  const skus = sku_ids?.[0] && `SKU ${sku_ids.slice(0, 3).join(", ")}${sku_ids.length > 3 ? ", …" : ""}`;
  const name = title?.trim() || id;

  const cells = [
    [
      isNew || row.outcome === "removed" ? element("strong", {}, name) : link(name, "promotion", { id }),
      name !== id && small(id),
      small(skus),
    ],
    String(row.row),
    [
      badge(row.outcome),
      (state === "stopped" || (state === "ended" && row.outcome !== "ended")) && [" ", badge(state)],
      changes,
      differences.map((difference) => differenceText(difference, row)),
      row.is_pool && small(t("sheet.pool")),
      poolWarningsOf(row).map((text) => element("small", { class: "doubt" }, text)),
      flags(row.importWarnings ?? []),
      isPending(row) && [flags(doubtsOfRow(row)), small(row.overlaps?.join(", ")), small(row.unplanned?.join(", "))],
    ],
    marked("quantity", count(quantity)),
    marked("price", prices(terms)),
    !row.is_pool && marked("limits", [limit(limits?.per_pin), otherLimits(limits)]),
    marked("starts_at", starts_at ? momentAndHowFar(starts_at) : t("word.at_once")),
    marked("ends_at", ends_at ? moment(ends_at) : t("word.never")),
  ];
  return { cells };
}
