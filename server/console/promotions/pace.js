// How fast the promotions of a list sell: the difference of successive readings of their totals.

/** Closer readings tell chance more than pace; those further apart are of different visits. */
const APART_MS = { min: 500, max: 20_000 };

/** @type {Map<string, { at: number, granted: number, pace?: number }>} */
let readings = new Map();

/**
 * Takes a reading of each, and forgets all others. `pace` is in units a second.
 * @param {Promotion[]} promotions
 */
export function readPace(promotions) {
  readings = new Map(promotions.map((promotion) => [promotion.promotion_id, next(promotion)]));
  return readings;
}

/** @param {Promotion} promotion */
function next({ promotion_id, granted }) {
  const at = performance.now();
  const last = readings.get(promotion_id);
  if (!last || at - last.at > APART_MS.max) return { at, granted };
  if (at - last.at < APART_MS.min) return last;
  return { at, granted, pace: Math.round(((granted - last.granted) * 1000) / (at - last.at)) };
}
