// The promotions that a dialog acts on.
//
// Invariant: a dialog leaves a promotion alone if another one has taken its ID since it was shown.

import { api } from "../base/api.js";
import { paragraph } from "../parts/parts.js";
import { objection } from "../parts/refusal.js";
import { sentences, t } from "../texts/language.js";
import { identity, statusText } from "./cells.js";
import { readPromotions } from "./find.js";

/** @typedef {import("./cells.js").Named} Named */

/** @type {(shown: Named, current?: Promotion) => void} */
function checkSame({ created_at }, current) {
  if (created_at && current && current.created_at !== created_at)
    throw objection(sentences(t("promotions.replaced", { sale: identity(current) }), t("dialog.not_done")));
}

/**
 * Reads a promotion again. Throws if it was replaced, or if the action no longer `applies`.
 * @type {(shown: Promotion, applies?: (current: Promotion) => boolean) => Promise<Promotion>}
 */
export async function readSame(shown, applies = () => true) {
  const current = await api.promotion(shown.promotion_id);
  checkSame(shown, current);
  if (!applies(current)) throw objection(sentences(statusText(current), t("dialog.not_done")));
  return current;
}

/**
 * Reads those of these promotions that still exist, by ID. Throws if one was replaced.
 * @param {Named[]} shown
 */
export async function readAllSame(shown) {
  const found = await readPromotions(shown.map(({ promotion_id }) => promotion_id));
  for (const one of shown) checkSame(one, found.get(one.promotion_id));
  return found;
}

/** @param {Named} promotion */
export const nameOf = (promotion) => paragraph("lead", identity(promotion));

/**
 * @param {Promotion} promotion
 * @param {(current: Promotion) => boolean} applies Whether the action is still possible.
 * @param {(promotion: Promotion) => unknown} essence
 * @returns {Subject<Promotion>}
 */
export const subjectOf = (promotion, applies, essence) => ({
  shown: promotion,
  read: () => readSame(promotion, applies),
  name: nameOf,
  essence,
});

/**
 * For an action that only needs the promotions to be the same ones.
 * @type {<Sale extends Named>(shown: Sale[]) => Subject<Sale[]>}
 */
export const subjectOfAll = (shown) => ({
  shown,
  read: () => readAllSame(shown).then(() => shown),
  essence: () => null,
});
