// Finds the members of pools. The API names only the pools of each member, so a search examines
// every stored promotion, and any promotion without pools may be a pool.
//
// Invariant: no page searches. A dialog searches once, when it opens.

import { now } from "../base/time.js";
import { t } from "../texts/language.js";
import { findPromotions, isOpen } from "./find.js";

/**
 * A member cannot be a pool itself.
 * @param {{ pools?: string[] }} promotion
 */
const mayBePool = ({ pools }) => !pools?.length;

/**
 * The promotions that use one of these pools, and are on sale in a period. The node sends no
 * promotions from outside the period, so a short one needs few requests.
 * @type {(pools: Promotion[], period: { from: string, to?: Maybe<string> }, signal?: AbortSignal) =>
 *   Promise<Promotion[]>}
 */
export async function findMembers(pools, { from, to }, signal) {
  const ids = new Set(pools.filter(mayBePool).map(({ promotion_id }) => promotion_id));
  if (ids.size === 0) return [];

  // The node refuses an empty period.
  const period = { from, to: to && to > from ? to : undefined };
  return findPromotions(period, (one) => Boolean(one.pools?.some((id) => ids.has(id))), signal);
}

/**
 * The members that are on sale, or will be before `to`.
 * @type {(pools: Promotion[], to?: Maybe<string>, signal?: AbortSignal) => Promise<Promotion[]>}
 */
export const findOpenMembers = async (pools, to, signal) =>
  (await findMembers(pools, { from: new Date(now()).toJSON(), to }, signal)).filter(isOpen);

/**
 * The members that can sell before their pools end.
 * @type {(pools: Promotion[], signal?: AbortSignal) => Promise<Promotion[]>}
 */
export function findSellingMembers(pools, signal) {
  const ends = pools.filter(mayBePool).map(({ ends_at }) => ends_at);
  return findOpenMembers(pools, ends.every(Boolean) ? ends.sort().at(-1) : null, signal);
}

/**
 * All members, each of which keeps its pool from being discarded. None can have ended before its pool was created.
 * @type {(pools: Promotion[], signal?: AbortSignal) => Promise<Promotion[]>}
 */
export const findAllMembers = (pools, signal) =>
  findMembers(pools, { from: pools.map(({ created_at }) => created_at).sort()[0] }, signal);

/**
 * A dialog's remark about the members of these promotions, if one of them may be a pool.
 * @type {(promotions: { promotion_id: string, pools?: string[] }[], read: Remark["read"]) => Remark | false}
 */
export const remarkOnMembers = (promotions, read) =>
  promotions.some(mayBePool) && { pending: t("members.searching"), failed: t("members.unknown"), read };
