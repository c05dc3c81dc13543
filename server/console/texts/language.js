// The reader's language, and texts in it.
//
// Invariant: whatever the console says in words of its own stands in en.js and zh.js. Only the
// labels of promotion fields are in fields.js, which is generated. The findings of the checks are in
// findings.js.

import { en } from "./en.js";
import { FIELD_TEXTS } from "./fields.js";
import { zh } from "./zh.js";

/** @type {Record<string, Partial<Record<string, string>>>} */
const TEXTS = { en: { ...en, ...FIELD_TEXTS.en }, zh: { ...zh, ...FIELD_TEXTS.zh } };

/** Where the language is kept once somebody has chosen one. Until then it is the browser's. */
const CHOSEN = "qiang.language";

const wished = [localStorage.getItem(CHOSEN) ?? "", ...navigator.languages].map((tag) => tag.split("-")[0]);
let language = wished.find((name) => Object.hasOwn(TEXTS, name)) ?? "en";

export function switchLanguage() {
  language = language === "en" ? "zh" : "en";
  localStorage.setItem(CHOSEN, language);
}

/** @typedef {Record<string, unknown>} Fillings */

/**
 * A text, with `{name}` filled in. `{name|unit|units}` is a number with the word that fits it.
 * @type {(key: keyof typeof en | keyof typeof FIELD_TEXTS.en, fillings?: Fillings) => string}
 */
export const t = (key, fillings) => textIfKnown(key, fillings) ?? key;

/**
 * Joins the sentences that apply.
 * @param {Maybe<string | false>[]} texts
 */
export const sentences = (...texts) => texts.filter(Boolean).join(language === "zh" ? "" : " ");

/**
 * The text for a word of a node, which may know more words than this page.
 * @type {(key: string, fillings?: Fillings) => string | undefined}
 */
export const textIfKnown = (key, fillings = {}) =>
  TEXTS[language][key]?.replace(/\{(\w+)(?:\|(.*?)\|(.*?))?\}/g, (_, name, one, many) => {
    const value = fillings[name] ?? "–";
    const text = typeof value === "number" ? value.toLocaleString("en") : String(value);
    return one ? `${text} ${value === 1 ? one : many}` : text;
  });
