// The form that changes an order: its quantities, an exchange, its buyer and its deadline.
//
// Invariant: before units change, the form shows what that refunds or charges.

import { api } from "../base/api.js";
import { element, show } from "../base/dom.js";
import { sum } from "../base/format.js";
import { fromField, now, toField } from "../base/time.js";
import { openDialog } from "../parts/dialog.js";
import { pairsIn, timeField } from "../parts/fields.js";
import { strong } from "../parts/parts.js";
import { mistake, objection } from "../parts/refusal.js";
import { titleAndId } from "../promotions/cells.js";
import { findPromotions, isOpen } from "../promotions/find.js";
import { sentences, t } from "../texts/language.js";
import { amountsText, byPrice, costOf, excess, loadTitles, refundedSince, statusText, totalsOf } from "./cells.js";

const UNITS_MAX = 2 ** 31;

/** The most promotions that are suggested for an exchange. */
const SUGGESTIONS = 20;

/** @type {(order: Order, among: Query, titles: Map<string, string>) => void} */
export function editOrder(order, among, titles) {
  const { order_id: id, state, items, pin, pay_by } = order;
  /** @type {Field[]} */
  const kept = items.map(({ promotion_id, quantity: value }, at) => {
    const label = titleAndId(promotion_id, titles);
    return { name: `kept.${at}`, label, value, number: "whole", min: 0, max: UNITS_MAX, required: true };
  });
  const restock = { name: "restock", label: t("order.restock"), type: "checkbox", checked: true };

  let current = order;
  const dialog = openDialog({
    title: t("change.title", { id }),
    about: state === "confirmed" ? [t("refund.about"), t("order.new_units_paid")] : [],
    fields: [
      { legend: t("order.keeps"), fields: [...kept, restock] },
      {
        legend: t("order.exchange"),
        folded: true,
        fields: [
          { name: "take", label: t("order.new_promotion"), maxlength: 128, hint: t("order.exchange_about") },
          {
            name: "take.quantity",
            label: t("order.new_units"),
            number: "whole",
            min: 1,
            max: UNITS_MAX,
            value: 1,
            required: true,
          },
          { name: "keys", label: t("order.keys"), hint: t("order.keys_about") },
          ...(state === "confirmed" ? [{ name: "keep_price", label: t("order.keep_price"), type: "checkbox" }] : []),
        ],
      },
      { name: "pin", label: t("order.pin"), value: pin, required: pin !== null, hint: t("order.hand_on") },
      ...(state === "held" ? [timeField("pay_by", t("order.pay_by"), pay_by)] : []),
    ],
    action: t("word.save"),
    doubts: async (values) => {
      const changes = changesOf(order, values);
      if (Object.keys(changes).length === 0) throw objection(t("change.nothing"));

      current = await api.order(id, among);
      checkConflicts(changes, order, current);
      return questions(current, changes);
    },
    send: (values) => api.changeOrder(id, among, changesOf(order, values)),
    done: (saved) => outcomeText(current, saved),
  });

  suggestPromotions(dialog.querySelectorAll(/** @type {"input"} */ ("[name=take]"))[0]);
}

/**
 * Suggests the promotions whose title, ID or SKU has the typed text, and shows the title of the one
 * whose ID it is.
 * @param {HTMLInputElement} input
 */
function suggestPromotions(input) {
  const [options, title] = [element("datalist", { id: "promotions-to-take" }), element("strong")];
  input.setAttribute("list", options.id);
  input.after(options, title);

  let reading = new AbortController();
  input.addEventListener("input", async () => {
    reading.abort();
    reading = new AbortController();
    const [search, { signal }] = [input.value.trim(), reading];
    show(title);
    if (!search) return;

    // The form works without the titles, so a failure is not reported.
    const [titles, found] = await Promise.all([
      loadTitles([search], signal).catch(() => null),
      findPromotions({ search, from: new Date(now()).toJSON(), enough: SUGGESTIONS }, isOpen, signal).catch(() => []),
    ]);
    if (signal.aborted) return;

    show(title, titles?.get(search));
    const option = (/** @type {Promotion} */ one) => element("option", { value: one.promotion_id, label: one.title });
    show(options, found.slice(0, SUGGESTIONS).map(option));
  });
}

/**
 * Throws if somebody else has changed the same part of the order since the form was `opened`. The items
 * are one part, because two exchanges of the same unit would give the buyer both new items.
 * @type {(changes: Schemas["OrderChange"], opened: Order, current: Order) => void}
 */
function checkConflicts(changes, opened, current) {
  // In an order that was paid meanwhile, new units would count as paid, and a deadline has no effect.
  const needsState = changes.items || changes.take || changes.pay_by || current.state === "returned";
  if (needsState && opened.state !== current.state)
    throw objection(sentences(statusText(current), t("dialog.not_done")));

  /** @param {Order} order */
  const itemsOf = ({ items }) => items.map(({ promotion_id, quantity }) => `${promotion_id} × ${quantity}`).join(", ");
  const [before, after] = [opened, current].map(itemsOf);
  const found = [
    (changes.items || changes.take) && before !== after && `${before} → ${after}`,
    changes.pin && opened.pin !== current.pin && t("order.pin"),
    changes.pay_by && opened.pay_by !== current.pay_by && t("order.pay_by"),
  ].filter(Boolean);
  if (found.length > 0) throw objection(t("change.conflict", { changes: found.join("; ") }));
}

/**
 * The units of the order after a change, by price. The newest units are released first, and new ones
 * have today's sale price.
 * @type {(order: Order, changes: Schemas["OrderChange"]) => Promise<Parameters<typeof costOf>[0]>}
 */
async function unitsAfter({ items }, { items: fewer = [], take = [] }) {
  const kept = items.flatMap((item) => {
    let left = fewer.find(({ promotion_id }) => promotion_id === item.promotion_id)?.quantity ?? item.quantity;
    return byPrice(item).map((units) => {
      const quantity = Math.min(units.quantity, left);
      left -= quantity;
      return { ...units, quantity };
    });
  });

  const taken = take.map(async ({ promotion_id: id, quantity }) => {
    const { price } = await api.promotion(id);
    const had = items.find(({ promotion_id }) => promotion_id === id)?.quantity ?? 0;
    return { quantity: quantity - had, price_cents: price?.promotion_cents, currency: price?.currency };
  });

  return [...kept, ...(await Promise.all(taken))];
}

/**
 * What a change refunds, charges or closes. A swap at the price paid does none of that.
 * @type {(order: Order, changes: Schemas["OrderChange"]) => Promise<Question[]>}
 */
async function questions(order, changes) {
  if (changes.keep_price || !(changes.items || changes.take)) return [];

  const units = await unitsAfter(order, changes);
  const [before, after] = [totalsOf(order), costOf(units)];
  const [refund, charge] = [excess(before, after), excess(after, before)].map(amountsText);
  const gained = totalOf(units) - totalOf(order.items);

  const texts =
    order.state === "confirmed"
      ? [
          gained !== 0 && t(gained > 0 ? "edit.more_paid" : "edit.fewer_paid", { count: Math.abs(gained) }),
          charge && t("edit.charge", { amount: charge }),
          refund && t("refund.amount", { amount: refund }),
        ]
      : [(charge || refund) && t("edit.total", { from: amountsText(before) || "–", to: amountsText(after) || "–" })];

  return [...texts, totalOf(units) === 0 && t("edit.closes")].flatMap((text) => (text ? strong(text) : []));
}

/** @type {(before: Order, saved: Order) => string} */
function outcomeText(before, saved) {
  const refund = refundedSince(before, saved);
  const charge = before.state === "confirmed" && amountsText(excess(totalsOf(saved), totalsOf(before)));

  return sentences(
    t("change.done", { id: saved.order_id }),
    refund && t("refund.refunded", { amount: refund }),
    charge && t("edit.charged", { amount: charge }),
    saved.state !== before.state && statusText(saved),
  );
}

/** @param {{ quantity: number }[]} items */
const totalOf = (items) => sum(items.map(({ quantity }) => quantity));

/** @type {(order: Order, values: Values) => Schemas["OrderChange"]} */
function changesOf({ state, items, pin, pay_by }, values) {
  const left = items.map(({ promotion_id }, at) => ({ promotion_id, quantity: Number(values[`kept.${at}`]) }));
  const fewer = left.filter(({ quantity }, at) => quantity < items[at].quantity);
  const take = left.filter(({ quantity }, at) => quantity > items[at].quantity);
  if (items.some(({ promotion_id }) => promotion_id === values.take)) throw mistake("take", t("mistake.in_the_order"));
  if (values.take) take.push({ promotion_id: values.take, quantity: Number(values["take.quantity"]) });
  const newUnits = values.take ? Number(values["take.quantity"]) : 0;
  const isOneForOne = take.length > 0 && totalOf(left) + newUnits === totalOf(items);
  if (values.keep_price && !isOneForOne) throw mistake("keep_price", t("mistake.not_one_for_one"));
  const keys = pairsIn(values.keys, mistake("keys", t("mistake.keys")));
  const due = toField(values.pay_by) !== toField(pay_by) && fromField(values.pay_by);
  if (due && Date.parse(due) <= now()) throw mistake("pay_by", t("mistake.past"));
  return {
    ...(fewer.length > 0 && { items: fewer, refund: state === "confirmed", restock: Boolean(values.restock) }),
    ...(take.length > 0 && { take, keys: keys.length > 0 ? Object.fromEntries(keys) : undefined }),
    ...(values.keep_price && { keep_price: true }),
    ...(values.pin !== (pin ?? "") && { pin: values.pin }),
    ...(due && { pay_by: due }),
  };
}
