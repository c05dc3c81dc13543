// Finds the members of pools. A promotion does not show whether it has any, so the node is asked.

import { ROWS } from "../parts/parts.js";
import { t } from "../texts/language.js";
import { findPromotions, isOpen, isUnused, readByIds } from "./find.js";

/** How long a page waits for members. Without them, it lists none and offers no Discard button. */
const PAGE_WAIT_MS = 1000;

/** @typedef {{ promotion_id: string, pools?: string[] }} Candidate */
/** @typedef {{ checked: Set<string>, members: Promotion[] }} KnownMembers The members of the `checked` promotions. */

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

/** @param {AbortSignal} signal */
const withPageDeadline = (signal) => AbortSignal.any([signal, AbortSignal.timeout(PAGE_WAIT_MS)]);

/**
 * The first members of a promotion, for its page. Null if they cannot be read.
 * @type {(promotion: Promotion, signal: AbortSignal) => Promise<Promotion[] | null>}
 */
export async function loadFirstMembers(promotion, signal) {
  if (!mayBePool(promotion)) return [];

  const filter = { pools: [promotion.promotion_id], enough: ROWS + 1 };
  return findPromotions(filter, () => true, withPageDeadline(signal)).catch(() => null);
}

/**
 * The members of those promotions that a list might discard. `checked` is empty if they cannot be read.
 * @type {(chosen: Promotion[], signal: AbortSignal) => Promise<KnownMembers>}
 */
export const loadMembers = (chosen, signal) =>
  findMembers(chosen.filter(isUnused), withPageDeadline(signal)).then(
    (members) => ({ checked: new Set(chosen.map(({ promotion_id }) => promotion_id)), members }),
    () => ({ checked: new Set(), members: [] }),
  );

/**
 * A dialog's remark about the open members of these promotions, if one of them may be a pool.
 * @type {(promotions: Candidate[], describe: (members: Promotion[]) => Child[]) => Remark | false}
 */
export const remarkOnMembers = (promotions, describe) =>
  promotions.some(mayBePool) && {
    pending: t("members.searching"),
    failed: t("members.unknown"),
    read: async (signal) => describe((await findMembers(promotions, signal)).filter(isOpen)),
  };
