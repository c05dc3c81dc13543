// An attempts window, which a promotion and the configuration may have: as text, as fields of a
// form, and back.

import { DAY_MS, span } from "../base/time.js";
import { t } from "../texts/language.js";
import { mistake } from "./refusal.js";

/** @param {Schemas["Rate"]} rate */
export const rateText = ({ attempts, window_ms }) => t("rate.text", { attempts, span: span(window_ms) });

/** @type {(rate: Maybe<Schemas["Rate"]>, hint: string) => Field[]} */
export const rateFields = (rate, hint) => [
  { name: "rate.attempts", label: t("rate.attempts"), type: "number", min: 0, value: rate?.attempts, hint },
  { name: "rate.window_ms", label: t("rate.window"), type: "number", min: 1, max: DAY_MS, value: rate?.window_ms },
];

/**
 * Null where neither field has a number.
 * @param {Values} values
 */
export function rateOf({ "rate.attempts": attempts, "rate.window_ms": window }) {
  if (!attempts && !window) return null;
  if (!attempts || !window) throw mistake(attempts ? "rate.window_ms" : "rate.attempts", t("mistake.half_a_rate"));
  return { attempts: Number(attempts), window_ms: Number(window) };
}
