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
 * @param {Problem} problem
 * @param {string} [label] What the page calls the field that is wrong.
 */
export function explain({ code, message, told }, label) {
  const reason = message.replace(`${told.field}: `, "");
  const text = textIfKnown(`refusal.${code}`, { ...told, host: location.host }) ?? reason;
  return paragraph(
    "problem",
    label ? t("word.named", { name: label, text }) : text,
    told.orders && ` ${t("refusal.held_by", { orders: told.orders.join(", ") })}`,
    code && [" ", element("code", {}, code)],
    WITH_REASON.includes(code) && small(reason),
  );
}
