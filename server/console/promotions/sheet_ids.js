// Which IDs the rows of a file get. Without a column of IDs, a sale is its SKU and its start, so next
// week's rows are other sales than this week's.
//
// Invariant: all rows of a file get their IDs by one rule. A sale keeps the ID that it has, because the
// node finds it by its goods and its start.

import { readPromotions } from "./find.js";

/** @typedef {import("./sheet_rows.js").Row} Row */

/** The parts of the IDs that the page builds by itself. */
export const SKU_AND_START = "sku,start";

/** The parts of an ID that make each start a sale of its own, whichever column has the ID. */
export const ID_WITH_START = "id,start";

/** The most refused rows that are compared with their promotions. One moved row is enough for an offer. */
const COMPARED_MAX = 100;

/**
 * Whether the IDs are to be built from the SKU and the start. Such IDs would refuse a row without a start, and
 * would rename the pools that other rows refer to.
 * @param {Preview} sheet The file as it is read with its own IDs.
 */
export function needsBuiltIds({ columns, rows }) {
  /** @param {Schemas["SheetField"]} name */
  const has = (name) => columns.some(({ field }) => field === name);

  const hasStarts = has("starts_at") || has("start_date");
  const lacksStart = rows.some(({ promotion }) => promotion && !promotion.starts_at);
  return has("sku_ids") && !has("promotion_id") && !has("pools") && hasStarts && !lacksStart;
}

/**
 * The rows whose IDs belong to promotions with other starts. They may be meant as new sales.
 * @type {(rows: Row[], signal: AbortSignal) => Promise<Row[]>}
 */
export async function findMoved(rows, signal) {
  const withStart = rows.filter(({ promotion }) => promotion?.starts_at);
  const moving = withStart.filter(({ changes }) => changes?.some(({ field }) => field === "starts_at"));

  // A row that is not imported has no changes, so only its promotion shows the other start.
  const blocked = withStart.filter(({ outcome }) => outcome === "refused" || outcome === "removed");
  const compared = blocked.slice(0, COMPARED_MAX);
  const ids = compared.flatMap(({ promotion_id }) => promotion_id ?? []);
  const existing = await readPromotions(ids, signal);

  /** @param {Row} row */
  function hasOtherStart({ promotion_id, promotion }) {
    const sale = existing.get(promotion_id ?? "");
    return sale && Date.parse(sale.starts_at ?? "") !== Date.parse(promotion?.starts_at ?? "");
  }
  return [...moving, ...compared.filter(hasOtherStart)];
}
