// What the form of a promotion remembers about the shop, in this browser. A shop finds its sales by
// SKU and currency, so it does not show a sale without a SKU, or in another currency.
//
// Invariant: only a saved form changes what is remembered.

import { t } from "../texts/language.js";

const CURRENCY = "qiang.currency";
const NO_SKUS = "qiang.no_skus";

/** The currency that was last saved. The form never guesses one. */
export const lastCurrency = () => localStorage.getItem(CURRENCY) ?? "";

/** @param {Terms} terms */
export const lacksSku = ({ price, sku_ids }) => Boolean(price) && !sku_ids?.length;

/**
 * The question about a price without a SKU, with the box that turns it off.
 * @returns {(string | Field)[]}
 */
export const questionAboutSku = () =>
  localStorage.getItem(NO_SKUS)
    ? []
    : [t("question.no_sku"), { name: "no_skus", label: t("question.uses_no_skus"), type: "checkbox" }];

/**
 * A saved SKU shows that the shop uses them after all, so the form then asks again.
 * @type {(entered: Terms, values: Values) => void}
 */
export function remember({ price, sku_ids }, values) {
  if (price?.currency) localStorage.setItem(CURRENCY, price.currency);
  if (values.no_skus) localStorage.setItem(NO_SKUS, "true");
  if (sku_ids?.length) localStorage.removeItem(NO_SKUS);
}
