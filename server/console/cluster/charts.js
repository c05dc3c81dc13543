// Latency and disk charts of the node that serves the console.

import { api, Problem } from "../base/api.js";
import { element } from "../base/dom.js";
import { now } from "../base/time.js";
import { small, subheading } from "../parts/parts.js";
import { explain } from "../parts/refusal.js";
import { lines } from "../picture/chart.js";
import { t } from "../texts/language.js";
import { addSample, perStep, quantileMs, STEP_MS, STEPS } from "./samples.js";

/** @typedef {import("./samples.js").Sample} Sample */

/**
 * An error is returned, not thrown, so that the rest of the cluster page still loads.
 * @type {(signal: AbortSignal) => Promise<Sample[] | Problem>}
 */
export async function loadSamples(signal) {
  try {
    const metrics = await api.metrics(signal);
    return addSample(await metrics.text(), now());
  } catch (thrown) {
    return Problem.of(thrown);
  }
}

/** @type {(samples: Sample[] | Problem, cluster: Cluster) => Child} */
export function nodeCharts(samples, { told_by }) {
  const top = subheading([t("metrics.title", { id: told_by }), " ", small(t("metrics.since"))]);
  if (samples instanceof Problem) return [top, explain(samples)];

  const from = (Math.floor(samples[samples.length - 1].at / STEP_MS) - STEPS) * STEP_MS;
  /** @type {import("../picture/chart.js").Axis} */
  const axis = { from, stepMs: STEP_MS, steps: STEPS, zoom: false };

  /**
   * @param {"p50" | "p99" | "written" | "free"} name
   * @param {Parameters<typeof perStep>[2]} measure
   */
  const series = (name, measure) => ({
    name,
    label: t(`series.${name}`),
    values: perStep(samples, from, measure).map((value) => value && Number(value.toPrecision(3))),
  });

  /** @param {"requests" | "syncs"} histogram */
  const latency = (histogram) => [
    series("p50", (before, after) => quantileMs(0.5, before[histogram], after[histogram])),
    series("p99", (before, after) => quantileMs(0.99, before[histogram], after[histogram])),
  ];
  // Bytes per millisecond are kilobytes per second.
  const written = series("written", (before, after) => (after.written - before.written) / (after.at - before.at));
  const free = series("free", (_, after) => after.free && after.free / 2 ** 30);

  return [
    top,
    element(
      "div",
      { class: "charts" },
      lines([t("metrics.requests"), " ", small("ms")], latency("requests"), axis),
      lines([t("metrics.syncs"), " ", small("ms")], latency("syncs"), axis),
      lines([t("metrics.written"), " ", small("kB/s")], [written], axis),
      lines([t("metrics.free"), " ", small("GiB")], [free], axis),
    ),
  ];
}
