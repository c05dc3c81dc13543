// The checklist for the day before a sale, as `qiang check` prints it.
//
// Invariant: the page never waits for the checks, because they take seconds without a quorum.

import { api } from "../base/api.js";
import { badge, paragraph, small, subheading, table, withCommands } from "../parts/parts.js";
import { findings } from "../texts/findings.js";
import { t, textIfKnown } from "../texts/language.js";

/** The checks read all coming promotions, so they run less often than the page is refreshed. */
const REPEAT_AFTER_MS = 10_000;

/** @type {Schemas["Check"][]} */
let latest = [];
let requestedAt = -Infinity;

/** Starts a request if one is due. The next drawing of the page shows its result. */
export async function refreshChecks() {
  if (performance.now() - requestedAt < REPEAT_AFTER_MS) return;
  // After a visit to another page, the last result is too old to be shown.
  if (performance.now() - requestedAt > 2 * REPEAT_AFTER_MS) latest = [];
  requestedAt = performance.now();
  latest = (await api.checks().catch(() => null))?.checks ?? [];
}

/** @param {string} name */
const labelOf = (name) => textIfKnown(`check.${name}`) ?? name;

/** The banner of a cluster whose nodes are well. All is well only if no check has failed. */
export function checkSummary() {
  const names = latest.flatMap(({ name, status }) => (status === "failed" ? labelOf(name) : [])).join(", ");
  if (names) return paragraph("notice warning", `${t("health.serves")} ${t("health.failed_checks", { names })}`);
  return paragraph("notice well", `${latest.length > 0 ? t("health.well") : ""} ${t("health.serves")}`);
}

export function checkTable() {
  const rows = latest.map(({ name, status, detail, remedy, not_applicable }) => ({
    key: name,
    cells: [
      labelOf(name),
      badge(not_applicable ? "check_not_applicable" : `check_${status}`),
      [findings(detail, "; "), remedy && small(withCommands(findings(remedy, ". ")))],
    ],
  }));
  const columns = [t("checks.check"), t("word.state"), t("checks.detail")];
  return rows.length > 0 && [subheading(t("checks.title")), table(t("checks.title"), columns, rows)];
}
