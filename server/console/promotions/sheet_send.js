// Sends the previewed rows of a spreadsheet to the import route.
//
// Invariant: each row gets its own result, and no request is larger than a node accepts.

import { api, Problem } from "../base/api.js";

/** @typedef {import("./sheet_rows.js").Row} Row */

/** The maximum request body. A node disconnects on more, which a browser reports as a network error. */
export const BYTES_MAX = 1 << 20;

/** The maximum number of rows that one request creates. */
const ROWS_AT_ONCE = 200;

/** @param {Row[]} rows */
const partsOf = (rows) =>
  Array.from({ length: Math.ceil(rows.length / ROWS_AT_ONCE) }, (_, at) =>
    rows.slice(at * ROWS_AT_ONCE, (at + 1) * ROWS_AT_ONCE),
  );

/**
 * Imports the rows in order, and records the result in each.
 * @type {(rows: Row[], query: Query, onProgress: (sent: number) => void) => Promise<void>}
 */
export async function importRows(rows, query, onProgress) {
  for (const [at, part] of partsOf(rows).entries()) {
    onProgress(at * ROWS_AT_ONCE);
    record(part, await send(part, query));
  }
}

/** @typedef {Awaited<ReturnType<typeof api.importPromotions>>} Results */

/**
 * Returns one result for each row.
 * @type {(rows: Row[], query: Query) => Promise<Results>}
 */
async function send(rows, query) {
  const lines = new Blob(rows.map(({ promotion }) => `${JSON.stringify(promotion)}\n`));
  if (lines.size <= BYTES_MAX || rows.length === 1) return api.importPromotions(lines, query);
  const results = [];
  for (const row of rows) results.push(...(await send([row], query)));
  return results;
}

/** @type {(rows: Row[], results: Results) => void} */
function record(rows, results) {
  for (const [at, result] of results.entries()) {
    if ("outcome" in result)
      Object.assign(rows[at], {
        outcome: result.outcome,
        changes: result.changes,
        importWarnings: result.warnings,
        unrecorded: false,
      });
    // The row stays valid, because it is safe to retry an import.
    else if (result.status >= 429) throw new Problem(result);
    else Object.assign(rows[at], { outcome: "refused", problems: [result] });
  }
}
