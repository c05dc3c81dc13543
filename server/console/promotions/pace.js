// How fast the promotions of a list sell: the difference of successive readings of their totals.

/** Closer readings tell chance more than pace; those further apart are of different visits. */
const APART_MS = { min: 500, max: 20_000 };

/** A granted unit counts half as much towards the activity after this time, so rows do not jump. */
const HALF_LIFE_MS = 30_000;

/** @type {Map<string, { at: number, granted: number, activity: number, pace?: number }>} */
let readings = new Map();

/**
 * Takes a reading of each, and forgets all others. `pace` is in units a second.
 * @param {Promotion[]} promotions
 */
export function readPace(promotions) {
  readings = new Map(promotions.map((promotion) => [promotion.promotion_id, next(promotion)]));
  return readings;
}

/**
 * Most units granted in recent readings first. Before there are two readings, the reserved units
 * show where buyers are.
 * @type {(one: Promotion, other: Promotion) => number}
 */
export const byActivity = (one, other) =>
  activityOf(other) - activityOf(one) || other.held - one.held || other.granted - one.granted;

/** @param {Promotion} promotion */
const activityOf = ({ promotion_id }) => readings.get(promotion_id)?.activity ?? 0;

/** @param {Promotion} promotion */
function next({ promotion_id, granted }) {
  const at = performance.now();
  const last = readings.get(promotion_id);
  if (!last || at - last.at > APART_MS.max) return { at, granted, activity: 0 };
  if (at - last.at < APART_MS.min) return last;
  const [units, elapsedMs] = [granted - last.granted, at - last.at];
  const activity = last.activity * 0.5 ** (elapsedMs / HALF_LIFE_MS) + units;
  return { at, granted, activity, pace: Math.round((units * 1000) / elapsedMs) };
}
