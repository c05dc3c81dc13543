// What can be done with an order, and with its buyer.

import { may } from "../base/access.js";
import { api } from "../base/api.js";
import { sum } from "../base/format.js";
import { linkTo } from "../base/place.js";
import { openDialog } from "../parts/dialog.js";
import { button, strong } from "../parts/parts.js";
import { objection } from "../parts/refusal.js";
import { sentences, t } from "../texts/language.js";
import { amountOf, refundedSince, statusText } from "./cells.js";
import { editOrder } from "./edit.js";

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
        : button(t("word.change"), () => editOrder(order, among, titles))),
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

/**
 * An action applies only in the state in which it was offered, and to the buyer and the units that were shown.
 * @type {(order: Order, among: Query) => Subject<Order>}
 */
const subjectOf = (order, among) => ({
  shown: order,
  read: async () => {
    const current = await api.order(order.order_id, among);
    if (current.state !== order.state) throw objection(sentences(statusText(current), t("dialog.not_done")));
    return current;
  },
  essence: ({ pin, items }) => [pin, items],
});

/** @type {(order: Order, among: Query) => Node} */
const moveToFront = (order, among) =>
  openDialog({
    title: t("move_up.title", { id: order.order_id }),
    subject: subjectOf(order, among),
    about: ({ position }) => [t("move_up.about", { count: (position ?? 1) - 1 })],
    action: t("move_up.button"),
    send: () => api.changeOrder(order.order_id, among, { position: 1 }),
    done: (saved) => (saved.state === "waiting" ? t("move_up.done", { id: saved.order_id }) : statusText(saved)),
  });

/** @type {(order: Order, among: Query) => void} */
function shrink(order, among) {
  const { order_id: id, items } = order;
  const [{ promotion_id, quantity }] = items;
  const fewer = { value: quantity - 1, min: 1, max: quantity - 1 };

  openDialog({
    title: t("change.title", { id }),
    subject: subjectOf(order, among),
    about: ({ items }) => [t("shrink.about", { quantity: items[0].quantity })],
    fields: [{ name: "items", label: t("field.quantity"), number: "whole", required: true, ...fewer }],
    action: t("word.save"),
    send: ({ items }) => api.changeOrder(id, among, { items: [{ promotion_id, quantity: Number(items) }] }),
    done: (saved) => sentences(t("change.done", { id }), saved.state !== "waiting" && statusText(saved)),
  });
}

/** @type {(order: Order, among: Query) => Node} */
const makeFinal = (order, among) =>
  openDialog({
    title: t("cancel.title", { id: order.order_id }),
    subject: subjectOf(order, among),
    about: [t("cancel.final")],
    action: t("cancel.action"),
    danger: true,
    send: () => api.cancelOrder(order.order_id, among, { reason: "user" }),
    done: ({ order_id: id }) => t("cancel.done", { id }),
  });

/** @type {(order: Order, among: Query) => Node} */
const confirm = (order, among) =>
  openDialog({
    title: t("confirm.title", { id: order.order_id }),
    subject: subjectOf(order, among),
    about: (shown) => [
      amountOf(shown) && strong(t("confirm.amount", { amount: amountOf(shown) })),
      t("confirm.about_shop"),
      t("confirm.about"),
    ],
    action: t("confirm.action"),
    send: () => api.confirmOrder(order.order_id, among),
    done: ({ order_id: id }) => t("confirm.done", { id }),
  });

/** @type {(order: Order, among: Query, deed: "cancel" | "refund") => void} */
function giveBack(order, among, deed) {
  const { order_id: id, state } = order;
  const options = { user: t("reason.user"), stock: t("reason.stock"), downstream: t("reason.downstream") };

  /** @type {(shown: Order, values: Values) => Child[]} */
  const about = (shown, { missing }) => {
    if (state === "waiting") return [t(shown.position ? "order.leaves_list" : "order.leaves_draw")];

    const count = sum(shown.items.map(({ quantity }) => quantity));
    const amount = deed === "refund" && amountOf(shown);
    return [
      amount && strong(t("refund.amount", { amount })),
      deed === "refund" && count > 1 && may("change_orders") && t("refund.partly"),
      t(`${deed}.about`),
      t(missing ? "order.deducted" : "order.goes_back", { count }),
    ];
  };

  openDialog({
    title: t(`${deed}.title`, { id }),
    subject: subjectOf(order, among),
    about,
    fields: [
      { name: "reason", label: t("order.reason"), options, value: "user" },
      ...(state === "waiting" ? [] : [{ name: "missing", label: t("order.missing"), type: "checkbox" }]),
    ],
    action: ({ missing }) => t(missing ? `${deed}.without_restock` : `${deed}.action`),
    danger: true,
    send: async (values, _, { current }) => {
      const reason = /** @type {keyof typeof options} */ (values.reason);
      // A missing unit is not the buyer's fault, so it must not count as the buyer's cancel.
      const outcome = values.missing ? { reason: /** @type {const} */ ("stock"), restock: false } : { reason };
      const closed = await api.cancelOrder(id, among, { ...outcome, refund: deed === "refund" });

      const amount = refundedSince(current, closed);
      const wasServed = state === "waiting" && closed.served;
      return sentences(
        t(`${deed}.done`, { id }),
        amount && t("refund.refunded", { amount }),
        wasServed && t("cancel.served"),
      );
    },
    done: (text) => text,
  });
}

/** @type {(pin: Maybe<string>) => Child} */
export const eraseButton = (pin) => pin && may("erase_buyers") && button(t("erase.button"), () => erase(pin), "danger");

/** @param {string} pin */
function erase(pin) {
  let count = 0;

  openDialog({
    title: t("erase.title", { pin }),
    about: [t("erase.about"), t("erase.limits")],
    action: t("erase.action"),
    danger: true,
    // An account with very many orders takes several requests.
    send: async () => {
      for (;;) {
        const { erased_orders, done } = await api.eraseBuyer(pin);
        count += erased_orders;
        if (done && count === 0) throw objection(t("erase.none"));
        if (done || erased_orders === 0) return done;
      }
    },
    done: (isDone) => {
      if (!isDone) return t("erase.again", { count });

      // The address has the account too, and the browser's history would keep it.
      location.replace(linkTo("orders"));
      return t("erase.done", { count });
    },
  });
}
