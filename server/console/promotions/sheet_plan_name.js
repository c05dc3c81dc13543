// Which plan a file belongs to.
//
// Invariant: a file's name only proposes a plan. It joins one that has sales only if its rows belong to
// that plan, or if the user says so.

import { now, time } from "../base/time.js";
import { button } from "../parts/parts.js";
import { t } from "../texts/language.js";
import { question } from "./sheet_questions.js";

/** @typedef {import("./sheet_rows.js").Row} Row */
/** @typedef {(name: string) => void} UsePlan */

/** A plan's name is an ID, which has at most this many bytes. */
const NAME_BYTES_MAX = 128;

/** @param {string} plan */
export const isTooLong = (plan) => new Blob([plan]).size > NAME_BYTES_MAX;

/**
 * A file's name without its extension, and without the number that a browser gives to a copy.
 * @param {File} file
 */
export const stemOf = ({ name }) => name.replace(/(\s*\(\d+\))?\.\w+$/, "").trim();

/** @param {File} file */
export const proposedPlan = (file) => (/\.(nd)?jsonl?$/i.test(file.name) ? "" : stemOf(file));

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

/**
 * Whether the previewed plan already has the row's promotion.
 * @param {Row} row
 */
const isInPlan = ({ outcome, adopts }) => !adopts && ["exists", "changed", "removed", "ended"].includes(outcome);

/**
 * The plan that has most of the file's current rows. A colleague's sheet may share some.
 * @param {Preview} sheet
 */
export function ownerOf({ rows, plan }) {
  /** @param {Row} row */
  const planOf = (row) => (isInPlan(row) ? plan?.name : (row.other_plan ?? row.kept_by));

  const current = rows.filter(({ outcome }) => outcome !== "past");
  const owners = Map.groupBy(current, planOf);
  return [...owners].find(([name, { length }]) => name && 2 * length > current.length)?.[0];
}

/**
 * Whether the previewed plan has sales, even if they are over.
 * @param {Preview} sheet
 */
export const isTaken = ({ rows, plan }) =>
  Boolean(plan?.leftovers.length || plan?.obsolete.length || plan?.filtered_sales || plan?.kept_sales) ||
  rows.some(isInPlan);

/** @type {(plan: Schemas["SheetPlan"], file: File, usePlan: UsePlan) => Node} */
export function askAboutName({ name, leftovers, filtered_sales = [], kept_sales = [] }, file, usePlan) {
  const ids = [...leftovers.map(({ promotion_id }) => promotion_id), ...filtered_sales, ...kept_sales];
  return question(t("sheet.name_taken", { name }), ids, [
    button(t("sheet.next_version"), () => usePlan(name)),
    button(t("sheet.new_plan"), () => usePlan(`${stemOf(file)} ${time(now())}`)),
  ]);
}

/** @type {(names: string[], usePlan: UsePlan) => Node[]} */
export const planButtons = (names, usePlan) =>
  [...new Set(names)].map((name) => button(t("sheet.use_plan", { name }), () => usePlan(name)));

/**
 * Offers the plans that have the promotions of refused rows.
 * @type {(rows: Row[], usePlan: UsePlan) => Child}
 */
export function offerOwners(rows, usePlan) {
  const owners = rows.flatMap(({ other_plan }) => other_plan ?? []);
  const answers = [planButtons(owners, usePlan), button(t("sheet.no_plan"), () => usePlan(""))];
  return owners.length > 0 && question(t("sheet.other_plans"), [], answers);
}
