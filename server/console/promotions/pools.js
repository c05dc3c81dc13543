// Finds the members of pools. The API names only the pools of each member.

import { now } from "../base/time.js";
import { findPromotions, isOpen } from "./find.js";

/**
 * The promotions that use one of these pools, and are on sale in a period. The period keeps the
 * search from reading all past sales.
 * @type {(pools: Promotion[], period: { from: string, to?: string }) => Promise<Promotion[]>}
 */
export async function findMembers(pools, period) {
  // A member cannot be a pool itself.
  const ids = new Set(pools.filter((one) => !one.pools?.length).map(({ promotion_id }) => promotion_id));
  if (ids.size === 0) return [];

  return findPromotions(period, (one) => Boolean(one.pools?.some((id) => ids.has(id))));
}

/**
 * The members that are on sale, or will be.
 * @param {Promotion[]} pools
 */
export const findOpenMembers = async (pools) =>
  (await findMembers(pools, { from: new Date(now()).toJSON() })).filter(isOpen);

/**
 * All members, each of which keeps its pool from being discarded. None can have ended before its pool was created.
 * @param {Promotion[]} pools
 */
export const findAllMembers = (pools) =>
  findMembers(pools, { from: pools.map(({ created_at }) => created_at).sort()[0] });
