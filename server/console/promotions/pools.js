// Finds the members of pools. A promotion does not show whether it has any, so the node is asked.

import { t } from "../texts/language.js";
import { findPromotions, isOpen, isUnused, readByIds } from "./find.js";

/** How long a page waits for members. It needs them only for its Discard button, and offers none without them. */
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
 * Whether a promotion is known to have neither orders nor members.
 * @type {(promotion: Promotion, signal: AbortSignal) => Promise<boolean>}
 */
export async function isDiscardable(promotion, signal) {
  if (!isUnused(promotion)) return false;
  if (!mayBePool(promotion)) return true;

  return findPromotions({ pools: [promotion.promotion_id], enough: 1 }, () => true, withPageDeadline(signal)).then(
    (members) => members.length === 0,
    () => false,
  );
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
