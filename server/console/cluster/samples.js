// Turns successive readings of a node's `/metrics` into series over time. A node keeps no history
// of its metrics, so the series start when the cluster page is opened.
//
// Invariant: a step has no value if it has no recent reading on both sides, or if the node
// restarted between them.

/** The length and the number of a chart's steps: three minutes. */
export const STEP_MS = 2000;
export const STEPS = 90;

/** Readings that are further apart belong to different visits of the page. */
const GAP_MS_MAX = 15_000;

/**
 * @typedef {Map<number, number>} Histogram Cumulative counts by upper bound in seconds.
 * @typedef {{ at: number, requests: Histogram, syncs: Histogram, written: number, free: number | null }} Sample
 */

/** @type {Sample[]} */
let samples = [];

/**
 * Adds a reading in the OpenMetrics text format, and returns all readings that are still shown.
 * @type {(text: string, at: number) => Sample[]}
 */
export function addSample(text, at) {
  /** @type {Sample} */
  const sample = { at, requests: new Map(), syncs: new Map(), written: 0, free: null };
  for (const [, name, labels = "", value] of text.matchAll(/^(qiang_\w+)(\{.*\})? (\S+)$/gm)) {
    if (name === "qiang_storage_bytes_total") sample.written = Number(value);
    if (name === "qiang_storage_free_bytes") sample.free = Number(value);
    if (name === "qiang_storage_sync_duration_seconds_bucket") addBucket(sample.syncs, labels, value);
    if (name === "qiang_sale_duration_seconds_bucket") addBucket(sample.requests, labels, value);
  }
  const oldest = at - STEPS * STEP_MS - GAP_MS_MAX;
  samples = [...samples.filter((old) => old.at > oldest && old.at < at), sample];
  return samples;
}

/** @type {(histogram: Histogram, labels: string, count: string) => void} */
function addBucket(histogram, labels, count) {
  const bound = Number(labels.match(/le="([\d.e-]+)"/)?.[1] ?? Infinity);
  histogram.set(bound, (histogram.get(bound) ?? 0) + Number(count));
}

/**
 * One value for each step since `from`, computed from the two readings around the step.
 * @type {(all: Sample[], from: number, measure: (before: Sample, after: Sample) => number | null) => (number | null)[]}
 */
export const perStep = (all, from, measure) =>
  Array.from({ length: STEPS }, (_, step) => {
    const start = from + step * STEP_MS;
    const before = all.findLast(({ at }) => at <= start);
    const after = all.find(({ at }) => at >= start + STEP_MS);
    const isValid = before && after && after.at - before.at <= GAP_MS_MAX && after.written >= before.written;
    return isValid ? measure(before, after) : null;
  });

/**
 * The quantile in milliseconds of what was observed between two readings, or null if nothing was.
 * It is interpolated within its bucket, like `histogram_quantile` in Prometheus.
 * @type {(quantile: number, before: Histogram, after: Histogram) => number | null}
 */
export function quantileMs(quantile, before, after) {
  /** @type {(bound: number) => number} */
  const observed = (bound) => (after.get(bound) ?? 0) - (before.get(bound) ?? 0);
  const rank = quantile * observed(Infinity);
  if (rank <= 0) return null;
  let lower = 0;
  for (const upper of [...after.keys()].filter(Number.isFinite).sort((one, other) => one - other)) {
    const below = observed(lower);
    if (observed(upper) >= rank) return 1000 * (lower + ((upper - lower) * (rank - below)) / (observed(upper) - below));
    lower = upper;
  }
  return 1000 * lower;
}
