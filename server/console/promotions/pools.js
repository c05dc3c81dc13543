// Finds the members of pools. A promotion does not show whether it has any, so the node is asked.

import { placeOf } from "../base/place.js";
import { ROWS } from "../parts/parts.js";
import { t } from "../texts/language.js";
import { findPromotions, isOpen, isUnused, readByIds } from "./find.js";

/** How long a page waits for members, so that a slow search does not delay its Stop button. */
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

/**
 * Those of the promotions that are not a pool of any of the `members`.
 * @type {(promotions: Promotion[], members: Promotion[]) => Promotion[]}
 */
export function exceptPoolsOf(promotions, members) {
  const pools = new Set(members.flatMap(({ pools = [] }) => pools));
  return promotions.filter(({ promotion_id }) => !pools.has(promotion_id));
}

/** @type {(promotions: Promotion[], signal?: AbortSignal) => Promise<Promotion[]>} */
export const withoutPools = async (promotions, signal) =>
  exceptPoolsOf(promotions, await findMembers(promotions, signal));

/** @typedef {{ members?: Promotion[], hasFailed?: boolean }} FirstMembers It is empty until the first search ends. */

/** @type {{ id: string, latest: FirstMembers, running?: Promise<void> } | undefined} The search of the open page. */
let pageSearch;

addEventListener("hashchange", () => {
  if (placeOf(location.hash).id !== pageSearch?.id) pageSearch = undefined;
});

/**
 * The first members of a promotion, for its page. A slow search continues, and a later round gets its result.
 * @type {(promotion: Promotion) => Promise<FirstMembers>}
 */
export async function loadFirstMembers(promotion) {
  if (!mayBePool(promotion)) return { members: [] };

  const id = promotion.promotion_id;
  if (pageSearch?.id !== id) pageSearch = { id, latest: {} };
  const search = pageSearch;

  search.running ??= findPromotions({ pools: [id], enough: ROWS + 1 }, () => true)
    .then(
      (members) => ({ members }),
      () => ({ hasFailed: true }),
    )
    .then((result) => {
      search.latest = result;
      search.running = undefined;
    });

  await Promise.race([search.running, new Promise((resolve) => setTimeout(resolve, PAGE_WAIT_MS))]);
  return search.latest;
}

/**
 * The members of those promotions that a list might discard. `checked` is empty if they cannot be read.
 * @type {(chosen: Promotion[], signal: AbortSignal) => Promise<KnownMembers>}
 */
export const loadMembers = (chosen, signal) =>
  findMembers(chosen.filter(isUnused), AbortSignal.any([signal, AbortSignal.timeout(PAGE_WAIT_MS)])).then(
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
