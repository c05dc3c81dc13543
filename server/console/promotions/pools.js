// Finds the members of pools. A promotion does not show whether it has any, so the node is asked.

import { findPromotions, readByIds } from "./find.js";

/** @typedef {{ promotion_id: string, pools?: string[] }} Candidate */

/**
 * A member cannot be a pool itself.
 * @param {Candidate} promotion
 */
const mayBePool = ({ pools }) => !pools?.length;

/**
 * The promotions that use any of these as a pool, in any state.
 * @type {(promotions: Candidate[], signal?: AbortSignal) => Promise<Promotion[]>}
 */
export async function findMembers(promotions, signal) {
  const ids = promotions.filter(mayBePool).map(({ promotion_id }) => promotion_id);
  return [...(await readByIds("pools", ids, signal)).values()];
}

/** @type {(promotion: Candidate, signal: AbortSignal) => Promise<boolean>} */
export const hasMembers = async (promotion, signal) =>
  mayBePool(promotion) &&
  (await findPromotions({ pools: [promotion.promotion_id], enough: 1 }, () => true, signal)).length > 0;
