// The sale from which an exchange takes its new units: finding it by its title, and whether it sells.
//
// Invariant: a pool is never the new item. It has no goods of its own, and usually no price.

import { Problem } from "../base/api.js";
import { element, show } from "../base/dom.js";
import { now } from "../base/time.js";
import { mistake, objection } from "../parts/refusal.js";
import { identity } from "../promotions/cells.js";
import { findPromotions, isOpen, readPromotions } from "../promotions/find.js";
import { withoutPools } from "../promotions/pools.js";
import { reasonsOf } from "../promotions/standing.js";
import { sentences, t } from "../texts/language.js";

/** The most open sales that are suggested, and the most ended ones. */
const SUGGESTIONS = 20;

/**
 * The sales that have this text in their title, ID or SKUs, and that `match`. Open ones come first.
 * @param {string} search
 * @param {{ withEnded: boolean, matches?: (sale: Promotion) => boolean, signal?: AbortSignal }} options
 */
async function findSales(search, { withEnded, matches = () => true, signal }) {
  const filter = { search, enough: SUGGESTIONS };
  const found = await Promise.all([
    findPromotions({ ...filter, from: new Date(now()).toJSON() }, (sale) => isOpen(sale) && matches(sale), signal),
    withEnded ? findPromotions({ ...filter, state: "ended" }, matches, signal) : [],
  ]);
  return found.flatMap((sales) => sales.slice(0, SUGGESTIONS));
}

/**
 * The sale with this ID, or none.
 * @type {(id: string, signal?: AbortSignal) => Promise<Promotion[]>}
 */
async function findById(id, signal) {
  try {
    return [...(await readPromotions([id], signal)).values()];
  } catch (thrown) {
    // A title may be too long for an ID, which the node refuses.
    if (Problem.of(thrown).code !== "invalid_request") throw thrown;
    return [];
  }
}

/**
 * Suggests sales while somebody types, and identifies the one whose ID was typed.
 * @type {(input: HTMLInputElement, withEnded: boolean) => void}
 */
export function suggestSales(input, withEnded) {
  const [options, chosen] = [element("datalist", { id: "promotions-to-take" }), element("strong")];
  input.setAttribute("list", options.id);
  input.after(options, chosen);

  let reading = new AbortController();
  input.addEventListener("input", async () => {
    reading.abort();
    reading = new AbortController();
    const [search, { signal }] = [input.value.trim(), reading];
    show(chosen);
    if (!search) return;

    // The form works without the suggestions, so a failure is not reported.
    const [[sale], found] = await Promise.all(
      [findById(search, signal), findSales(search, { withEnded, signal })].map((sales) =>
        sales.then((all) => withoutPools(all, signal)).catch(() => []),
      ),
    );
    if (signal.aborted) return;

    show(chosen, sale && identity(sale));
    show(
      options,
      found.map((one) => element("option", { value: one.promotion_id, label: identity(one) })),
    );
  });
}

/**
 * The ID of the sale that has the typed ID, or else of the only one with the typed title. Only a swap can take units
 * of an ended sale, so any other exchange prefers the open ones.
 * @type {(typed: string, isSwap: boolean) => Promise<string>}
 */
export async function idOfSale(typed, isSwap) {
  /** @param {Promotion} sale */
  const matches = ({ title }) => title.trim().toLowerCase() === typed.toLowerCase();
  const byId = await findById(typed);
  const named = byId.length > 0 ? byId : await findSales(typed, { withEnded: true, matches });
  if (named.length === 0) throw mistake("take", t("mistake.no_sale", { typed }));

  const items = await withoutPools(named);
  if (items.length === 0) throw mistake("take", t("mistake.pool_as_item", { typed }));

  const found = !isSwap && items.some(isOpen) ? items.filter(isOpen) : items;
  if (found.length > 1) throw mistake("take", t("mistake.several_sales", { typed }));
  return found[0].promotion_id;
}

/**
 * Throws if the sale has an obstacle that also stops this exchange. The node decides the others: an exchange has no
 * rate limit, can reuse the units that it releases, and as a swap can pass the end of a sale.
 * @type {(sale: Promotion, order: Order, changes: Schemas["OrderChange"]) => void}
 */
export function checkOnSale(sale, { items }, { items: fewer = [], keep_price }) {
  const released = items
    .filter((item) => fewer.some(({ promotion_id }) => promotion_id === item.promotion_id))
    .flatMap(({ promotion_id, pools = [] }) => [promotion_id, ...pools]);

  const ended = (sale.obstacles ?? []).filter(({ code }) => code === "ended").map(({ pool }) => pool);

  const reasons = reasonsOf(sale, ({ code, pool }) => {
    if (code === "sold_out") return !released.includes(pool ?? sale.promotion_id);
    return code !== "rate_limited" && !(keep_price && ended.includes(pool));
  });
  if (reasons.length > 0) throw objection(t("word.named", { name: identity(sale), text: sentences(...reasons) }));
}
