// What can be done with an order, and with its buyer.

import { may } from "../base/access.js";
import { api, Problem } from "../base/api.js";
import { element, show } from "../base/dom.js";
import { sum } from "../base/format.js";
import { fromField, now, toField } from "../base/time.js";
import { openDialog } from "../parts/dialog.js";
import { pairsIn, timeField } from "../parts/fields.js";
import { button } from "../parts/parts.js";
import { mistake } from "../parts/refusal.js";
import { titleAndId } from "../promotions/cells.js";
import { findPromotions, isOpen } from "../promotions/find.js";
import { t } from "../texts/language.js";
import { amountOf, loadTitles } from "./cells.js";

const UNITS_MAX = 2 ** 31;

/** The most promotions that are suggested for an exchange. */
const SUGGESTIONS = 20;

/** @type {(order: Order, among: Query, titles: Map<string, string>) => Child} */
export function actions(order, among, titles) {
  if (order.state === "returned") {
    const mayCancel = order.reusable && may("cancel_orders");
    return mayCancel && button(t("cancel.button"), () => makeFinal(order, among), "danger");
  }
  const deed = order.state === "confirmed" ? "refund" : "cancel";
  return [
    may("confirm_orders") && order.state === "held" && button(t("confirm.button"), () => confirm(order, among), "main"),
    may("change_orders") &&
      (order.state === "waiting"
        ? entryActions(order, among)
        : button(t("word.change"), () => change(order, among, titles))),
    may(`${deed}_orders`) && button(t(`${deed}.button`), () => giveBack(order, among, deed), "danger"),
  ];
}

/**
 * An entry has no position before its draw.
 * @type {(order: Order, among: Query) => Child}
 */
const entryActions = (order, among) => [
  (order.position ?? 0) > 1 && button(t("move_up.button"), () => moveToFront(order, among)),
  order.items[0].quantity > 1 && button(t("shrink.button"), () => shrink(order, among)),
];

/** @type {(order: Order, among: Query) => Node} */
const moveToFront = ({ order_id: id, position }, among) =>
  openDialog({
    title: t("move_up.title", { id }),
    about: [t("move_up.about", { count: (position ?? 1) - 1 })],
    action: t("move_up.button"),
    send: () => api.changeOrder(id, among, { position: 1 }),
    done: () => t("move_up.done", { id }),
  });

/** @type {(order: Order, among: Query) => Node} */
const shrink = ({ order_id: id, items: [{ promotion_id, quantity }] }, among) =>
  openDialog({
    title: t("change.title", { id }),
    about: [t("shrink.about")],
    fields: [
      {
        name: "items",
        label: t("field.quantity"),
        value: quantity - 1,
        number: "whole",
        min: 1,
        max: quantity - 1,
        required: true,
      },
    ],
    action: t("word.save"),
    send: ({ items }) => api.changeOrder(id, among, { items: [{ promotion_id, quantity: Number(items) }] }),
    done: () => t("change.done", { id }),
  });

/** @type {(order: Order, among: Query) => Node} */
const makeFinal = ({ order_id: id }, among) =>
  openDialog({
    title: t("cancel.title", { id }),
    about: [t("cancel.final")],
    action: t("cancel.action"),
    danger: true,
    send: () => api.cancelOrder(id, among, { reason: "user" }),
    done: () => t("cancel.done", { id }),
  });

/** @type {(order: Order, among: Query) => Node} */
const confirm = ({ order_id: id }, among) =>
  openDialog({
    title: t("confirm.title", { id }),
    about: [t("confirm.about_shop"), t("confirm.about")],
    action: t("confirm.action"),
    send: () => api.confirmOrder(id, among),
    done: () => t("confirm.done", { id }),
  });

/** @type {(order: Order, among: Query, titles: Map<string, string>) => void} */
function change(order, among, titles) {
  const { order_id: id, state, items, pin, pay_by } = order;
  /** @type {Field[]} */
  const kept = items.map(({ promotion_id, quantity: value }, at) => {
    const label = titleAndId(promotion_id, titles);
    return { name: `kept.${at}`, label, value, number: "whole", min: 0, max: UNITS_MAX, required: true };
  });
  const restock = { name: "restock", label: t("order.restock"), type: "checkbox", checked: true };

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
      checkConflicts(changesOf(order, values), order, await api.order(id, among));
      return [];
    },
    send: (values) => api.changeOrder(id, among, changesOf(order, values)),
    done: () => t("change.done", { id }),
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
  /** @param {Order} order */
  const itemsOf = ({ items }) => items.map(({ promotion_id, quantity }) => `${promotion_id} × ${quantity}`).join(", ");
  const [before, after] = [opened, current].map(itemsOf);
  const changesItems = changes.items || changes.take;
  const found = [
    changesItems && before !== after && `${before} → ${after}`,
    // New units of an order that was paid meanwhile would count as paid.
    changesItems && opened.state !== current.state && t("word.state"),
    changes.pin && opened.pin !== current.pin && t("order.pin"),
    changes.pay_by && opened.pay_by !== current.pay_by && t("order.pay_by"),
  ].filter(Boolean);
  if (found.length > 0) throw new Problem({ detail: t("change.conflict", { changes: found.join("; ") }) });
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

/** @type {(order: Order, among: Query, deed: "cancel" | "refund") => void} */
function giveBack(order, among, deed) {
  const { order_id: id, state } = order;
  const amount = deed === "refund" && amountOf(order);
  const options = { user: t("reason.user"), stock: t("reason.stock"), downstream: t("reason.downstream") };

  openDialog({
    title: t(`${deed}.title`, { id }),
    about:
      state === "waiting"
        ? [t("order.leaves_list")]
        : [amount && element("strong", {}, t("refund.amount", { amount })), t(`${deed}.about`), t("order.goes_back")],
    fields: [
      { name: "reason", label: t("order.reason"), options, value: "user" },
      ...(state === "waiting" ? [] : [{ name: "missing", label: t("order.missing"), type: "checkbox" }]),
    ],
    action: t(`${deed}.action`),
    danger: true,
    send: (values) => {
      const reason = /** @type {keyof typeof options} */ (values.reason);
      // A missing unit is not the buyer's fault, so it must not count as the buyer's cancel.
      const outcome = values.missing ? { reason: /** @type {const} */ ("stock"), restock: false } : { reason };
      return api.cancelOrder(id, among, { ...outcome, refund: deed === "refund" });
    },
    done: () => t(`${deed}.done`, { id }),
  });
}

/** @type {(pin: Maybe<string>) => Child} */
export const eraseButton = (pin) => pin && may("erase_buyers") && button(t("erase.button"), () => erase(pin), "danger");

/** @param {string} pin */
const erase = (pin) =>
  openDialog({
    title: t("erase.title", { pin }),
    about: [t("erase.about"), t("erase.limits")],
    action: t("erase.action"),
    danger: true,
    // An account with very many orders takes several requests.
    send: async () => {
      for (;;) {
        const { erased_orders, done } = await api.eraseBuyer(pin);
        if (done || erased_orders === 0) return done;
      }
    },
    done: (isDone) => t(isDone ? "erase.done" : "erase.again"),
  });
