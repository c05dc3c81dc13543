// Finding promotions page by page, and sorting them, which the API leaves to its callers.

import { api } from "../base/api.js";
import { now } from "../base/time.js";
import { ROWS } from "../parts/parts.js";

/** Promotions asked for at a time: a slow line has them in time. */
const AT_ONCE = 250;

/** The most promotions that one request names. */
const IDS_AT_ONCE = 100;

/**
 * Those that match, in the order of their ids, until there are `enough`.
 * @param {{ ids?: string[], pools?: string[], state?: string, search?: string, from?: string, to?: string,
 *   after?: string | null, enough?: number }} asked
 * @param {(promotion: Promotion) => boolean} matches
 * @param {AbortSignal} [signal]
 */
export async function findPromotions({ ids, pools, after, enough = Infinity, ...filters }, matches, signal) {
  const found = [];
  let limit = Math.min(enough, AT_ONCE);
  do {
    const page = await api.promotions({ promotion_id: ids, pool: pools, ...filters, after, limit }, signal);
    found.push(...page.promotions.filter(matches));
    after = page.next;
    limit = AT_ONCE;
  } while (after && found.length < enough);
  return found;
}

/**
 * The promotions that match a filter with any number of IDs, by their own ID.
 * @type {(filter: "ids" | "pools", ids: string[], signal?: AbortSignal) => Promise<Map<string, Promotion>>}
 */
export async function readByIds(filter, ids, signal) {
  const unique = [...new Set(ids)];
  const found = [];

  for (let at = 0; at < unique.length; at += IDS_AT_ONCE) {
    found.push(...(await findPromotions({ [filter]: unique.slice(at, at + IDS_AT_ONCE) }, () => true, signal)));
  }
  return new Map(found.map((promotion) => [promotion.promotion_id, promotion]));
}

/**
 * Those of these promotions that exist, by ID.
 * @type {(ids: string[], signal?: AbortSignal) => Promise<Map<string, Promotion>>}
 */
export const readPromotions = (ids, signal) => readByIds("ids", ids, signal);

/**
 * When it went on sale or will: never before it was there.
 * @param {Promotion} promotion
 */
export const startOf = ({ starts_at, created_at }) => (starts_at && starts_at > created_at ? starts_at : created_at);

/**
 * When it ends, or has ended. A deleted promotion does not show when it was deleted.
 * @param {Promotion} promotion
 */
export function endOf({ state, ends_at, called_off_at }) {
  if (state === "deleted") return null;
  return called_off_at && !(ends_at && ends_at < called_off_at) ? called_off_at : ends_at;
}

/** @param {{ state: string }} promotion */
export const isOpen = ({ state }) => state !== "ended" && state !== "deleted";

/** @param {Promotion} promotion */
export const hasPendingDraw = ({ draw }) => Boolean(draw && !draw.seed);

/**
 * Whether it never had an order, as far as its counters show. The node has the last word.
 * @param {Promotion} promotion
 */
export const isUnused = ({ granted, waiting }) => granted === 0 && !waiting;

/**
 * The start can move until the sale has started and has had an order or its draw.
 * @param {Promotion} promotion
 */
export const mayMove = (promotion) =>
  Date.parse(promotion.starts_at ?? "") > now() || (isUnused(promotion) && !promotion.draw?.seed);

/** @type {(one: Promotion, other: Promotion) => number} */
export const byStart = (one, other) => Date.parse(startOf(one)) - Date.parse(startOf(other));

/**
 * One page of a whole list. `after` and `next` count the rows before a page.
 * @type {<Row>(all: Row[], after?: string) => { rows: Row[], next: number | null }}
 */
export function pageOf(all, after) {
  const end = (Number(after) || 0) + ROWS;
  return { rows: all.slice(end - ROWS, end), next: end < all.length ? end : null };
}
