// The fields of dialogs.

import { element, show } from "../base/dom.js";
import { namesIn } from "../base/format.js";
import { clockOf, fromField, howFar, toField, ZONE } from "../base/time.js";
import { t } from "../texts/language.js";
import { choice, small } from "./parts.js";
import { mistake } from "./refusal.js";

/** The last moment that a node takes. It also keeps browsers from offering years of six digits. */
const LATEST = "2499-12-30T00:00";

/**
 * A field for a time, which says in which zone that is and how far away.
 * @type {(name: string, label: string, at: Maybe<Moment>, whenEmpty?: string) => Field}
 */
export const timeField = (name, label, at, whenEmpty) => ({
  name,
  label,
  type: "datetime-local",
  step: 1,
  max: LATEST,
  value: toField(at),
  required: !whenEmpty,
  hint: (typed) => [fromField(typed) ? howFar(typed) : whenEmpty, ZONE].filter(Boolean).join(" · "),
});

/**
 * Refuses a time that the clocks skip. The browser would read it as a later one.
 * @type {(fields: Field[], values: Values) => void}
 */
export function checkTimes(fields, values) {
  for (const { name } of fields.filter(({ name, type }) => type === "datetime-local" && values[name])) {
    const clock = values[name].split("T")[1];
    if (new Date(values[name]).toTimeString().startsWith(clock)) continue;
    throw mistake(name, t("mistake.skipped_time", { zone: ZONE, later: clockOf(values[name]) }));
  }
}

/**
 * Parses `card=1, device=2`. Throws `wrong` if a name or a value is missing, or a name is repeated.
 * @type {(text: string, wrong: Error) => [name: string, value: string][]}
 */
export function pairsIn(text, wrong) {
  const pairs = new Map();
  for (const entry of namesIn(text)) {
    const [, name, value] = /^([^=＝\s]+)\s*[=＝]\s*(.+)$/.exec(entry) ?? [];
    if (!name || pairs.has(name)) throw wrong;
    pairs.set(name, value);
  }
  return [...pairs];
}

/** @type {(field: Field | Fieldset) => Node} */
export function drawField(field) {
  if (!("name" in field)) return drawFieldset(field);
  const { label, hint, options, number, ...attributes } = field;
  if (field.type === "checkbox") return element("label", { class: "choice" }, element("input", attributes), label);
  const input = options
    ? choice(field.name, label, options, field.value)
    : element("input", { autocomplete: "off", ...attributes, ...(number && numberAttributes(field)) });
  const below = small();
  const oninput = () => show(below, typeof hint === "function" ? hint(input.value) : hint);
  oninput();
  return element("label", { oninput }, label, input, hint && below);
}

/** 50 seconds are 0.83 minutes, and 6 minutes are 0.0042 days. */
const ROUNDED = new Intl.NumberFormat("en", {
  maximumFractionDigits: 2,
  maximumSignificantDigits: 2,
  roundingPriority: "morePrecision",
  useGrouping: false,
});

/**
 * A number is typed as text. In an input of the type `number`, the mouse wheel changes the value, and
 * the browser drops the comma of `9,90`. The keypads of phones may have no minus sign.
 * @param {Field} field
 */
const numberAttributes = ({ number, min = 0, value }) => ({
  inputmode: min >= 0 && (number === "whole" ? "numeric" : "decimal"),
  min: null,
  max: null,
  ...(number === "decimal" && typeof value === "number" && { value: ROUNDED.format(value), "data-exact": value }),
});

/** @param {Fieldset} fieldset */
const drawFieldset = ({ legend, fields, folded, open }) =>
  folded
    ? element(
        "details",
        { open },
        element("summary", {}, legend),
        element("div", { class: "fields" }, fields.map(drawField)),
      )
    : element("fieldset", {}, element("legend", {}, legend), fields.map(drawField));
