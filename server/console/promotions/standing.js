// Whether anyone can buy from a promotion, and why not, in words.
//
// Invariant: the node decides that. This file only reads a promotion's `obstacles`.

import { time } from "../base/time.js";
import { t, textIfKnown } from "../texts/language.js";
import { isOpen } from "./find.js";

/** @typedef {NonNullable<Promotion["obstacles"]>[number]} Obstacle */

/** @param {Obstacle} obstacle */
export const isOwnDraw = ({ code, pool }) => code === "draw_pending" && !pool;

/** @type {(obstacle: Obstacle, promotion: Promotion) => string} */
function obstacleText({ code, pool, until, kept }, promotion) {
  const { called_off_at, rate } = promotion;
  if (kept) return pool ? t("standing.pool_kept", { pool }) : t("standing.kept", promotion.kept);
  if (code === "ended" && !pool && called_off_at) return t("standing.called_off", { time: time(called_off_at) });
  if (code === "rate_limited" && rate?.attempts === undefined) return t("standing.default_rate");

  const key = pool ? `standing.pool_${code}` : `standing.${code}`;
  return textIfKnown(key, { pool, time: time(until) }) ?? t("standing.other", { code });
}

/**
 * The obstacles that `matter`, as sentences. A pool that opens before the promotion starts is left out.
 * @type {(promotion: Promotion, matters: (obstacle: Obstacle) => boolean) => string[]}
 */
export function reasonsOf(promotion, matters) {
  const { obstacles = [] } = promotion;
  const start = obstacles.find(({ code, pool }) => code === "not_started" && !pool)?.until;

  return obstacles
    .filter(({ pool, until }) => !(pool && until && start && until <= start))
    .filter(matters)
    .map((obstacle) => obstacleText(obstacle, promotion));
}

/**
 * The state to show. The API's `active` only says that the promotion itself is open and has units.
 * @type {(promotion: Promotion) => string}
 */
export function stateOf({ state, called_off_at, obstacles = [] }) {
  if (called_off_at) return "called_off";
  if (state !== "active" && state !== "sold_out") return state;

  if (obstacles.some((one) => one.code !== "sold_out" && !isOwnDraw(one))) return "blocked";
  if (obstacles.some(isOwnDraw)) return "draw_pending";
  return obstacles.length > 0 ? "sold_out" : state;
}

/**
 * Why a new buyer cannot buy now. Of a sale that is over, nothing else needs to be said.
 * @param {Promotion} promotion
 */
export const reasonsNow = (promotion) =>
  reasonsOf(promotion, ({ code, pool }) => isOpen(promotion) || (code === promotion.state && !pool));

/**
 * Why nobody could buy even after a resume, which lifts `stopped`, or a reopening, which lifts `ended`. During a rolling
 * upgrade, the node cannot tell that for the member of a pool.
 * @type {(promotion: Promotion, lifted: "stopped" | "ended") => string[]}
 */
export const reasonsWithout = (promotion, lifted) =>
  promotion.obstacles ? reasonsOf(promotion, ({ code, pool }) => code !== lifted || !!pool) : [t("standing.unknown")];

/**
 * The node's `available` includes the units that are kept for waiting orders, here or in a pool.
 * @param {Promotion} promotion
 */
export function freeUnitsOf({ available, remaining, kept, obstacles = [] }) {
  if (obstacles.some(({ code }) => code === "sold_out")) return 0;
  return Math.min(available, remaining - (kept?.units ?? 0));
}

/**
 * The units that every page shows as available. There are none if a pool or a rate limit refuses every grab.
 * @param {Promotion} promotion
 */
export const availableOf = (promotion) => (stateOf(promotion) === "blocked" ? 0 : freeUnitsOf(promotion));
