// An attempts window, which a promotion and the configuration may have: as text, as fields of a
// form, and back.

import { DAY_MS, span } from "../base/time.js";
import { t } from "../texts/language.js";
import { mistake } from "./refusal.js";

/** @param {Schemas["Rate"]} rate */
export const rateText = (rate) =>
  /** @type {const} */ ([
    ["rate.text", rate.attempts],
    ["rate.text_per_pin", rate.per_pin],
    ["rate.text_per_ip", rate.per_ip],
  ])
    .filter(([, attempts]) => attempts !== undefined)
    .map(([text, attempts]) => t(text, { attempts, span: span(rate.window_ms) }))
    .join(", ");

/**
 * Whether the rate limit of a promotion, or the default one of a configuration, refuses every grab.
 * @param {{ rate?: Maybe<Schemas["Rate"]> }} settings
 */
export const stopsSales = ({ rate }) => rate?.attempts === 0;

/** @type {(rate: Maybe<Schemas["Rate"]>, hint: string) => Field[]} */
export const rateFields = (rate, hint) => [
  { name: "rate.attempts", label: t("field.rate_attempts"), number: "whole", min: 0, value: rate?.attempts, hint },
  { name: "rate.window_ms", label: t("rate.window"), number: "whole", min: 1, max: DAY_MS, value: rate?.window_ms },
];

const PER_CALLER = /** @type {const} */ (["per_pin", "per_ip"]);

/**
 * The limits of one caller, which only a promotion has.
 * @type {(rate: Maybe<Schemas["Rate"]>) => Field[]}
 */
export const callerRateFields = (rate) =>
  PER_CALLER.map((name) => ({
    name: `rate.${name}`,
    label: t(`field.rate_${name}`),
    number: "whole",
    min: 1,
    max: 2 ** 31,
    value: rate?.[name],
    hint: t("hint.no_limit"),
  }));

/**
 * The rate of a promotion, in which `attempts` is optional if it limits single callers.
 * @type {(values: Values) => Schemas["Rate"] | null}
 */
export function promotionRateOf(values) {
  if (PER_CALLER.every((name) => !values[`rate.${name}`])) return rateOf(values);
  if (!values["rate.window_ms"]) throw mistake("rate.window_ms", t("mistake.half_a_rate"));
  const given = ["attempts", ...PER_CALLER].filter((name) => values[`rate.${name}`]);
  const limits = Object.fromEntries(given.map((name) => [name, Number(values[`rate.${name}`])]));
  return { window_ms: Number(values["rate.window_ms"]), ...limits };
}

/**
 * Null where neither field has a number.
 * @param {Values} values
 */
export function rateOf({ "rate.attempts": attempts, "rate.window_ms": window }) {
  if (!attempts && !window) return null;
  if (!attempts || !window) throw mistake(attempts ? "rate.window_ms" : "rate.attempts", t("mistake.half_a_rate"));
  return { attempts: Number(attempts), window_ms: Number(window) };
}
