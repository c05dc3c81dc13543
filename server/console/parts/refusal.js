// Refusals in words for people: a node's own are English, and written for programmers.

import { Problem } from "../base/api.js";
import { element } from "../base/dom.js";
import { t, textIfKnown } from "../texts/language.js";
import { paragraph, small } from "./parts.js";

/** Codes that have many reasons: only the node can say which. */
const WITH_REASON = [
  "invalid_request",
  "cluster_refused",
  "unavailable",
  "internal",
  "file_of_other_kind",
  "file_damaged",
  "heading_twice",
];

/**
 * What a dialog finds wrong with a field before anything is sent.
 * @type {(field: string, detail: string) => Problem}
 */
export const mistake = (field, detail) => new Problem({ field, detail });

/**
 * Why a dialog has done nothing, where no single field is wrong.
 * @param {string} detail
 */
export const objection = (detail) => new Problem({ detail });

/**
 * The field that is wrong, without the position in a list.
 * @param {Problem} problem
 */
export const pathOf = ({ told }) => told.field?.split("[")[0] ?? "";

/** @param {Problem} problem */
const reasonOf = ({ message, told }) => message.replace(`${told.field}: `, "");

/**
 * The rule of the field that the node has refused. It replaces the node's own reason.
 * @param {Problem} problem
 */
function ruleOf(problem) {
  if (problem.code !== "invalid_request") return undefined;
  const path = pathOf(problem);
  return textIfKnown(`invalid.${path}`) ?? textIfKnown(`invalid.${path.replace(/\.[^.]*$/, "")}`);
}

/** @param {Problem} problem */
export const refusalText = (problem) =>
  ruleOf(problem) ??
  textIfKnown(`refusal.${problem.code}`, { ...problem.told, host: location.host }) ??
  reasonOf(problem);

/**
 * @param {Problem} problem
 * @param {string} [label] What the page calls the field that is wrong.
 */
export function explain(problem, label) {
  const { code, told } = problem;
  const text = refusalText(problem);
  const hasRule = Boolean(ruleOf(problem));
  return paragraph(
    "problem",
    label ? t("word.named", { name: label, text }) : text,
    told.orders && ` ${t("refusal.held_by", { orders: told.orders.join(", ") })}`,
    !hasRule && code && [" ", element("code", {}, code)],
    !hasRule && WITH_REASON.includes(code) && small(reasonOf(problem)),
  );
}
