// Terms that a node takes and that are seldom meant. Whoever gives them is asked once more.

import { money } from "../base/format.js";
import { howFar, now, time } from "../base/time.js";
import { t } from "../texts/language.js";

/**
 * Only what `terms` name is looked at: a change is not asked about what it leaves as it is.
 * @param {Terms} terms
 */
export function doubtsOf({ starts_at, price, limits }) {
  /** @type {("starts_at_once" | "started_in_the_past" | "price_above_original" | "no_limit_per_pin")[]} */
  const doubts = [];
  if (starts_at === null) doubts.push("starts_at_once");
  if (starts_at && Date.parse(starts_at) <= now()) doubts.push("started_in_the_past");
  if (price && price.promotion_cents > (price.original_cents ?? Infinity)) doubts.push("price_above_original");
  if (limits?.per_pin === null) doubts.push("no_limit_per_pin");
  return doubts;
}

/**
 * The doubts as whole sentences.
 * @param {Terms} terms
 */
export function questions(terms) {
  const { starts_at, price } = terms;
  const fillings = {
    time: time(starts_at),
    ago: starts_at && howFar(starts_at),
    sale: price && money(price.promotion_cents, price.currency),
    usual: price && money(price.original_cents ?? price.promotion_cents, price.currency),
  };
  return doubtsOf(terms).map((doubt) => t(`question.${doubt}`, fillings));
}
