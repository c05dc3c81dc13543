// Charts over time, as SVG. Lines and labels are placed in per cent, and the values are drawn in a
// box of their own units that is stretched: so a chart fits any width without being measured.
//
// Invariant: a scale begins at zero, and each colour is named in words below the chart.

import { element, redraw, shape } from "../base/dom.js";
import { count, sum } from "../base/format.js";
import { clockOf, DAY_MS, HOUR_MS, MINUTE_MS, offsetMs, span, time } from "../base/time.js";
import { list, small } from "../parts/parts.js";
import { t } from "../texts/language.js";

/**
 * @typedef {object} Axis
 * @property {number} from The beginning of the first step, in milliseconds since 1970.
 * @property {number} stepMs
 * @property {number} steps
 * @property {false | ((at: number) => void)} zoom Shows a moment more closely.
 */

/** @typedef {{ name: string, label: string, values: number[] }} Series A value for each step. */

/** The times between two labels that people find round, in milliseconds. */
const ROUND_MS = [
  ...[1000, MINUTE_MS].flatMap((unit) => [1, 2, 5, 10, 15, 30].map((many) => many * unit)),
  ...[1, 2, 3, 6, 12, 24, 48, 168].map((hours) => hours * HOUR_MS),
];

/** Labels of times, at most: so many fit on a phone. */
const LABELS = 4;

/** @type {number | null} Where the pointer is, from 0 to 1. All charts show that step. */
let pointer = null;
addEventListener("hashchange", () => point(null));

/**
 * Bars, those of several series upon each other.
 * @type {(title: string, all: Series[], axis: Axis) => Node}
 */
export function bars(title, all, axis) {
  const heights = Array(axis.steps).fill(0);
  // Gaps between many thin bars would flicker.
  const gap = axis.steps > 100 ? 0 : 0.08;
  const paths = all.map(({ name, values }) => {
    const boxes = values.map((value, at) => {
      heights[at] += value;
      return value ? `M${at + gap},${-heights[at]}H${at + 1 - gap}v${value}H${at + gap}z` : "";
    });
    return shape("path", { "data-series": name, d: boxes.join("") });
  });
  const unit = t("chart.each", { span: span(axis.stepMs) });
  return figure([title, " ", small(unit)], plot(paths, heights, axis), legend(all, axis, sum), axis);
}

/**
 * A line through what there was at the end of each step.
 * @type {(title: string, series: Series, before: number, axis: Axis) => Node}
 */
export function curve(title, series, before, axis) {
  const heights = [before, ...series.values];
  const line = `M${heights.map((value, at) => `${at},${-value}`).join(" ")}`;
  const drawn = shape(
    "g",
    { "data-series": series.name },
    shape("path", { class: "area", d: `${line}V0H0z` }),
    shape("path", { class: "line", d: line }),
  );
  return figure(
    title,
    plot(drawn, heights, axis),
    legend([series], axis, (values) => values.at(-1)),
    axis,
  );
}

/**
 * One line for each series. A step without a value leaves a gap.
 * @type {(title: Child, all: { name: string, label: string, values: (number | null)[] }[], axis: Axis) => Node}
 */
export function lines(title, all, axis) {
  const paths = all.map(({ name, values }) => {
    // A segment of no length shows a lone value as a dot.
    const points = values.map((value, at) =>
      value === null ? "" : `${(values[at - 1] ?? null) === null ? "M" : "L"}${at + 0.5},${-value}h0`,
    );
    return shape("path", { class: "line", "data-series": name, d: points.join("") });
  });
  const heights = all.flatMap(({ values }) => values.map((value) => value ?? 0));
  const latest = legend(all, axis, (values) => values.findLast((value) => value !== null));
  return figure(title, plot(paths, heights, axis), latest, axis);
}

/** @type {(title: Child, plot: Child, legend: Child, axis: Axis) => Node} */
function figure(title, plot, legend, axis) {
  const step = pointedStep(axis);
  const when = step !== null && small(time(axis.from + step * axis.stepMs));
  return element("figure", {}, element("figcaption", {}, element("span", {}, title), when), plot, legend);
}

/**
 * Each series with its value under the pointer, or with what stands for the `whole`.
 * @template {number | null} Value
 * @param {{ name: string, label: string, values: Value[] }[]} all
 * @param {Axis} axis
 * @param {(values: Value[]) => Maybe<number>} whole
 */
function legend(all, axis, whole) {
  const step = pointedStep(axis);
  const entries = all.map(({ name, label, values }) => [
    element("i", { "data-series": name }),
    `${label} `,
    element("strong", {}, count(step === null ? whole(values) : values[step])),
  ]);
  return list(entries.length ? entries : [t("word.none")], "legend");
}

/** @type {(drawn: Child, heights: number[], axis: Axis) => Node} */
function plot(drawn, heights, axis) {
  const { from, stepMs, steps, zoom } = axis;
  const marks = scale(Math.max(...heights, 1));
  const top = marks[marks.length - 1];
  const grid = marks.map((mark) => {
    const y = percent(1 - mark / top);
    const label = mark < 100_000 ? count(mark) : mark.toLocaleString(t("language.tag"), { notation: "compact" });
    return [shape("line", { x2: "100%", y1: y, y2: y }), shape("text", { class: "value", x: -8, y }, label)];
  });

  const step = pointedStep(axis);
  return shape(
    "svg",
    {
      class: zoom && "zooms",
      "aria-hidden": "true",
      onpointermove: (/** @type {MouseEvent} */ event) => point(whereIs(event)),
      onpointerleave: () => point(null),
      onclick: zoom && ((/** @type {MouseEvent} */ event) => zoom(from + Math.floor(whereIs(event) * steps) * stepMs)),
    },
    grid,
    timeLabels(axis),
    shape("svg", { viewBox: `0 ${-top} ${steps} ${top}`, preserveAspectRatio: "none" }, drawn),
    step !== null && shape("rect", { x: percent(step / steps), width: percent(1 / steps), height: "100%" }),
  );
}

/**
 * Up to five round numbers, from zero to at least the highest.
 * @param {number} highest
 */
function scale(highest) {
  const power = 10 ** Math.max(0, Math.floor(Math.log10(highest / 4)));
  const apart = power * ([1, 2, 5].find((factor) => factor * power * 4 >= highest) ?? 10);
  return Array.from({ length: Math.ceil(highest / apart) + 1 }, (_, at) => at * apart);
}

/** @param {Axis} axis */
function timeLabels({ from, stepMs, steps }) {
  const length = stepMs * steps;
  const apart = ROUND_MS.find((ms) => length / ms <= LABELS) ?? Math.ceil(length / LABELS / DAY_MS) * DAY_MS;
  const labels = [];
  // Round in the reader's zone.
  for (let at = Math.ceil((from + offsetMs(from)) / apart) * apart - offsetMs(from); at < from + length; at += apart) {
    const clock = clockOf(at).slice(0, apart < MINUTE_MS ? 8 : 5);
    const isDate = apart >= DAY_MS || (apart >= HOUR_MS && clock === "00:00");
    labels.push(
      shape("text", { x: percent((at - from) / length), y: "100%", dy: 18 }, isDate ? time(at).slice(5, 10) : clock),
    );
  }
  return labels;
}

/** @param {number} part */
const percent = (part) => `${(part * 100).toFixed(2)}%`;

/** @param {Axis} axis */
const pointedStep = ({ steps }) => (pointer === null ? null : Math.min(Math.floor(pointer * steps), steps - 1));

/** @param {MouseEvent} event */
function whereIs({ clientX, currentTarget }) {
  const { left, width } = /** @type {Element} */ (currentTarget).getBoundingClientRect();
  return Math.max(0, clientX - left) / width;
}

/** @param {number | null} where */
function point(where) {
  pointer = where;
  redraw();
}
