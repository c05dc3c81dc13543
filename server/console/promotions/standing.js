// Whether anyone can buy from a promotion, and why not. Its `state` does not tell: its pools, a
// pending draw and a rate limit also refuse grabs.
//
// Invariant: a promotion is shown as on sale only if a new buyer can get a unit.

import { currentToken } from "../base/access.js";
import { now, time } from "../base/time.js";
import { stopsSales } from "../parts/rate.js";
import { t } from "../texts/language.js";
import { hasPendingDraw, isOpen, readPromotions } from "./find.js";

/** @type {Map<string, Promotion>} The pools of the promotions on the screen, by ID. */
let pools = new Map();

/**
 * Reads what `standingOf` needs for these promotions.
 * @type {(promotions: Promotion[], signal: AbortSignal) => Promise<void>}
 */
export async function loadStandings(promotions, signal) {
  const ids = promotions.flatMap((promotion) => promotion.pools ?? []);
  pools = await readPromotions(ids, signal);
}

/**
 * Why a pool refuses the grabs of a member, once that has started.
 * @type {(member: Promotion, id: string) => string | undefined}
 */
function poolObstacle(member, id) {
  const pool = pools.get(id);
  if (!pool) return t("pool.deleted", { pool: id });

  const { state, starts_at, draw, channels } = pool;
  if (state === "deleted" || state === "stopped") return t(`pool.${state}`, { pool: id });
  if (state === "ended") return t("standing.pool_ended", { pool: id });
  if (!channels.some((name) => member.channels.includes(name))) return t("standing.pool_channels", { pool: id });

  /** @param {Maybe<string>} at */
  const isLater = (at) => member.state !== "scheduled" || String(at) > String(member.starts_at);
  if (state === "scheduled" && isLater(starts_at)) return t("standing.pool_later", { pool: id, time: time(starts_at) });
  if (hasPendingDraw(pool) && isLater(draw?.at)) return t("standing.pool_draw", { pool: id, time: time(draw?.at) });
}

/** @param {Promotion} promotion */
function rateObstacle(promotion) {
  if (stopsSales(promotion)) return t("standing.rate");
  if (promotion.rate?.attempts === undefined && currentToken()?.default_rate_is_zero) return t("standing.default_rate");
}

/**
 * Why nobody can buy, although the promotion is not stopped and has not ended.
 * @param {Promotion} promotion
 */
const obstacles = (promotion) =>
  [...(promotion.pools ?? []).map((id) => poolObstacle(promotion, id)), rateObstacle(promotion)].flatMap(
    (text) => text ?? [],
  );

/** @param {Promotion} promotion */
function soldOutText({ remaining, pools: ids = [] }) {
  const pool = remaining > 0 && ids.find((id) => pools.get(id)?.remaining === 0);
  return pool ? t("standing.pool_sold_out", { pool }) : t("standing.sold_out");
}

/**
 * The state to show, and the reasons why a new buyer cannot buy now.
 * @type {(promotion: Promotion) => { state: string, reasons: string[] }}
 */
export function standingOf(promotion) {
  const { state, starts_at, draw, available, kept } = promotion;
  if (!isOpen(promotion)) return { state, reasons: [t(state === "ended" ? "standing.ended" : "standing.deleted")] };

  const found = obstacles(promotion);
  if (state === "stopped") return { state, reasons: [t("standing.stopped"), ...found] };
  if (state === "scheduled") return { state, reasons: [t("standing.scheduled", { time: time(starts_at) }), ...found] };
  if (found.length > 0) return { state: "blocked", reasons: found };

  if (hasPendingDraw(promotion))
    return { state: "draw_pending", reasons: [t("standing.draw", { time: time(draw?.at) })] };
  if (state === "sold_out") return { state, reasons: [soldOutText(promotion)] };
  if (kept && kept.units >= available) return { state: "sold_out", reasons: [t("standing.kept", kept)] };
  return { state, reasons: [] };
}

/**
 * The node counts units as available even if a pool or a rate limit refuses every grab.
 * @param {Promotion} promotion
 */
export const availableOf = (promotion) => (standingOf(promotion).state === "blocked" ? 0 : promotion.available);

/**
 * Why nobody could buy even if the promotion were resumed or reopened now.
 * @param {Promotion} promotion
 */
export function reasonsOnceOpen(promotion) {
  const isToCome = Date.parse(promotion.starts_at ?? "") > now();
  const state = isToCome ? "scheduled" : promotion.available > 0 ? "active" : "sold_out";
  return standingOf({ ...promotion, state }).reasons;
}
