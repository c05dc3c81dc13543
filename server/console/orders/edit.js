// The form that changes an order: its quantities, an exchange, its buyer and its deadline.
//
// Invariant: before units change, the form shows what that refunds or charges. It asks staff to collect
// money only after the node has granted the new units.

import { api, Problem } from "../base/api.js";
import { sum } from "../base/format.js";
import { fromField, now, toField } from "../base/time.js";
import { openDialog, openReminder } from "../parts/dialog.js";
import { pairsIn, timeField } from "../parts/fields.js";
import { strong } from "../parts/parts.js";
import { mistake, objection, pathOf } from "../parts/refusal.js";
import { titleAndId } from "../promotions/cells.js";
import { sentences, t } from "../texts/language.js";
import {
  amountsText,
  buyerAndItems,
  byPrice,
  costOf,
  excess,
  itemsText,
  loadTitles,
  readToChange,
  refundedSince,
  statusText,
  totalsOf,
} from "./cells.js";
import { checkOnSale, idOfSale, suggestSales } from "./new_item.js";

const UNITS_MAX = 2 ** 31;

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
  /** @type {Schemas["OrderChange"]} What the questions were about. */
  let changes = {};
  /** @type {Map<string, string>} */
  let newTitles = new Map();
  /** What the buyer owes if the changes take effect. */
  let charge = "";

  const dialog = openDialog({
    title: t("change.title", { id }),
    about: [
      buyerAndItems(order, titles),
      ...(state === "confirmed" ? [t("refund.about"), t("order.new_units_paid")] : []),
    ],
    fields: [
      { legend: t("order.keeps"), fields: [...kept, restock] },
      {
        legend: t("order.exchange"),
        folded: true,
        fields: [
          { name: "take", label: t("order.new_promotion"), hint: t("order.exchange_about") },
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
      const take = values.take && (await idOfSale(values.take, Boolean(values.keep_price)));
      changes = changesOf(order, { ...values, take });
      if (Object.keys(changes).length === 0) throw objection(t("change.nothing"));

      current = await readToChange(id, among);
      checkConflicts(changes, order, current);
      if (take) newTitles = await loadTitles([take]);

      const taken = await takenUnits(current, changes);
      charge = chargeOf(current, changes, taken);
      return [...aboutTransfer(current, changes), ...aboutUnits(current, changes, taken)];
    },
    send: () => api.changeOrder(id, among, changes).catch(askForKey(changes)),
    done: (saved) => {
      remindToCollect(current, saved, new Map([...titles, ...newTitles]));
      return outcomeText(current, saved);
    },
    ifDone: () => charge && t("edit.collect_if_done", { amount: charge }),
  });

  suggestSales(dialog.querySelectorAll(/** @type {"input"} */ ("[name=take]"))[0], state === "confirmed");
}

/**
 * The node refuses a missing key like an invalid one. Only the node knows which keys the order already has.
 * @type {(changes: Schemas["OrderChange"]) => (thrown: unknown) => never}
 */
const askForKey =
  ({ keys = {} }) =>
  (thrown) => {
    const [, key] = /^keys\.(.+)/.exec(pathOf(Problem.of(thrown))) ?? [];
    throw key && !Object.hasOwn(keys, key) ? mistake("keys", t("mistake.missing_key", { key })) : thrown;
  };

/**
 * Throws if somebody else has changed the order's buyer or items since the form was `opened`, or the deadline that the
 * form sends. Two exchanges of the same unit would give the buyer both new items.
 * @type {(changes: Schemas["OrderChange"], opened: Order, current: Order) => void}
 */
function checkConflicts(changes, opened, current) {
  // In an order that was paid meanwhile, new units would count as paid, and a deadline has no effect.
  const needsState = changes.items || changes.take || changes.pay_by || current.state === "returned";
  if (needsState && opened.state !== current.state)
    throw objection(sentences(statusText(current), t("dialog.not_done")));

  const [before, after] = [itemsText(opened), itemsText(current)];
  const buyers = `${opened.pin ?? "–"} → ${current.pin ?? "–"}`;
  const found = [
    before !== after && `${before} → ${after}`,
    opened.pin !== current.pin && t("word.named", { name: t("order.pin"), text: buyers }),
    changes.pay_by && opened.pay_by !== current.pay_by && t("order.pay_by"),
  ].filter(Boolean);
  if (found.length > 0) throw objection(t("change.conflict", { changes: found.join("; ") }));
}

/** @type {(order: Order, changes: Schemas["OrderChange"]) => Question[]} */
const aboutTransfer = (order, { pin }) => (pin ? [strong(t("edit.transfer", { from: order.pin, to: pin }))] : []);

/**
 * The units that the order keeps, by price. The newest units are released first.
 * @type {(order: Order, changes: Schemas["OrderChange"]) => Parameters<typeof costOf>[0]}
 */
const keptUnits = ({ items }, { items: fewer = [] }) =>
  items.flatMap((item) => {
    let left = fewer.find(({ promotion_id }) => promotion_id === item.promotion_id)?.quantity ?? item.quantity;
    return byPrice(item).map((units) => {
      const quantity = Math.min(units.quantity, left);
      left -= quantity;
      return { ...units, quantity };
    });
  });

/**
 * The units that the order gains, at today's sale prices. Throws if the node already reports that it would refuse them.
 * @type {(order: Order, changes: Schemas["OrderChange"]) => Promise<Parameters<typeof costOf>[0]>}
 */
function takenUnits(order, changes) {
  const taken = (changes.take ?? []).map(async ({ promotion_id: id, quantity }) => {
    const sale = await api.promotion(id);
    checkOnSale(sale, order, changes);

    const had = order.items.find(({ promotion_id }) => promotion_id === id)?.quantity ?? 0;
    return { quantity: quantity - had, price_cents: sale.price?.promotion_cents, currency: sale.price?.currency };
  });
  return Promise.all(taken);
}

/**
 * What a paid order costs more with the `taken` units. The empty text if there is nothing to collect.
 * @type {(order: Order, changes: Schemas["OrderChange"], taken: Parameters<typeof costOf>[0]) => string}
 */
function chargeOf(order, changes, taken) {
  if (order.state !== "confirmed" || changes.keep_price) return "";
  return amountsText(excess(costOf([...keptUnits(order, changes), ...taken]), totalsOf(order)));
}

/**
 * What a change refunds, charges or closes, or what a swap at the price paid gives away.
 * @type {(order: Order, changes: Schemas["OrderChange"], taken: Parameters<typeof costOf>[0]) => Question[]}
 */
function aboutUnits(order, changes, taken) {
  if (!changes.items && !changes.take) return [];

  const kept = keptUnits(order, changes);
  const before = totalsOf(order);

  if (changes.keep_price) {
    const [paid, cost] = [excess(before, costOf(kept)), excess(costOf(taken), [])].map(amountsText);
    const none = t("question.no_price");
    return paid === cost ? [] : [strong(t("edit.swap", { paid: paid || none, cost: cost || none }))];
  }

  const units = [...kept, ...taken];
  const after = costOf(units);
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

/** @type {(before: Order, saved: Order, titles: Map<string, string>) => void} */
function remindToCollect(before, saved, titles) {
  const amount = before.state === "confirmed" && amountsText(excess(totalsOf(saved), totalsOf(before)));
  if (!amount) return;

  const about = t("edit.collect_about", { id: saved.order_id, amount });
  openReminder(t("edit.collect", { amount }), buyerAndItems(saved, titles), about);
}

/** @type {(before: Order, saved: Order) => string} */
function outcomeText(before, saved) {
  const refund = refundedSince(before, saved);

  return sentences(
    t("change.done", { id: saved.order_id }),
    saved.pin !== before.pin && t("edit.transferred", { from: before.pin, to: saved.pin }),
    refund && t("refund.refunded", { amount: refund }),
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

  // New units with a shorter payment timeout would move the deadline that the form shows.
  const keepsDue = take.length > 0 && state === "held" && pay_by && Date.parse(pay_by) > now();
  const deadline = due || (keepsDue && pay_by);

  return {
    ...(fewer.length > 0 && { items: fewer, refund: state === "confirmed", restock: Boolean(values.restock) }),
    ...(take.length > 0 && { take, keys: keys.length > 0 ? Object.fromEntries(keys) : undefined }),
    ...(values.keep_price && { keep_price: true }),
    ...(values.pin !== (pin ?? "") && { pin: values.pin }),
    ...(deadline && { pay_by: deadline }),
  };
}
