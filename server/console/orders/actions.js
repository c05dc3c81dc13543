// What can be done with an order, and with its buyer.

import { currentToken, may } from "../base/access.js";
import { api, Problem } from "../base/api.js";
import { sum } from "../base/format.js";
import { forgetAccount, linkTo } from "../base/place.js";
import { openDialog } from "../parts/dialog.js";
import { button, small, strong } from "../parts/parts.js";
import { objection } from "../parts/refusal.js";
import { sentences, t } from "../texts/language.js";
import { amountOf, buyerAndItems, loadTitles, promotionsOf, readToChange, refundedSince, statusText } from "./cells.js";
import { editOrder } from "./edit.js";

/** @typedef {{ order: Order, among: Query, titles: Map<string, string> }} Shown An order, as its page has it. */

/**
 * A cluster that waits for its take-over changes no order.
 * @type {(order: Order, among: Query, titles: Map<string, string>) => Child}
 */
export function actions(order, among, titles) {
  if (currentToken()?.awaits_take_over) return small(t("refusal.awaits_take_over"));

  const shown = { order, among, titles };
  if (order.state === "returned") {
    const mayCancel = order.reusable && may("cancel_orders");
    return mayCancel && button(t("cancel.button"), () => makeFinal(shown), "danger");
  }

  const deed = order.state === "confirmed" ? "refund" : "cancel";
  return [
    may("confirm_orders") && order.state === "held" && button(t("confirm.button"), () => confirm(shown), "main"),
    may("change_orders") &&
      (order.state === "waiting"
        ? entryActions(shown)
        : button(t("word.change"), () => editOrder(order, among, titles))),
    may(`${deed}_orders`) && button(t(`${deed}.button`), () => giveBack(shown, deed), "danger"),
  ];
}

/**
 * An entry has no position before its draw.
 * @type {(shown: Shown) => Child}
 */
const entryActions = (shown) => [
  (shown.order.position ?? 0) > 1 && button(t("move_up.button"), () => moveToFront(shown)),
  shown.order.items[0].quantity > 1 && button(t("shrink.button"), () => shrink(shown)),
];

/**
 * An action applies only in the state in which it was offered, and to the buyer and the units that were shown.
 * @type {(order: Order, among: Query, titles: Map<string, string>) => Subject<Order>}
 */
const subjectOf = (order, among, titles) => ({
  shown: order,
  read: async () => {
    const current = await readToChange(order.order_id, among);
    if (current.state !== order.state) throw objection(sentences(statusText(current), t("dialog.not_done")));

    // A cart may have gained items.
    for (const [id, title] of await loadTitles(promotionsOf(current))) titles.set(id, title);
    return current;
  },
  name: (state) => buyerAndItems(state, titles),
  essence: ({ pin, items }) => [pin, items],
});

/** @type {(shown: Shown) => Node} */
const moveToFront = ({ order, among, titles }) =>
  openDialog({
    title: t("move_up.title", { id: order.order_id }),
    subject: subjectOf(order, among, titles),
    about: ({ position }) => [t("move_up.about", { count: (position ?? 1) - 1 })],
    action: t("move_up.button"),
    send: () => api.changeOrder(order.order_id, among, { position: 1 }),
    done: (saved) => (saved.state === "waiting" ? t("move_up.done", { id: saved.order_id }) : statusText(saved)),
  });

/** @type {(shown: Shown) => void} */
function shrink({ order, among, titles }) {
  const { order_id: id, items } = order;
  const [{ promotion_id, quantity }] = items;
  const fewer = { value: quantity - 1, min: 1, max: quantity - 1 };

  openDialog({
    title: t("change.title", { id }),
    subject: subjectOf(order, among, titles),
    about: ({ items }) => [t("shrink.about", { quantity: items[0].quantity })],
    fields: [{ name: "items", label: t("field.quantity"), number: "whole", required: true, ...fewer }],
    action: t("word.save"),
    send: ({ items }) => api.changeOrder(id, among, { items: [{ promotion_id, quantity: Number(items) }] }),
    done: (saved) => sentences(t("change.done", { id }), saved.state !== "waiting" && statusText(saved)),
  });
}

/** @type {(shown: Shown) => Node} */
const makeFinal = ({ order, among, titles }) =>
  openDialog({
    title: t("cancel.title", { id: order.order_id }),
    subject: subjectOf(order, among, titles),
    about: [t("cancel.final")],
    action: t("cancel.action"),
    danger: true,
    send: () => api.cancelOrder(order.order_id, among, { reason: "user" }),
    done: ({ order_id: id }) => t("cancel.done", { id }),
  });

/** @type {(shown: Shown) => Node} */
const confirm = ({ order, among, titles }) =>
  openDialog({
    title: t("confirm.title", { id: order.order_id }),
    subject: subjectOf(order, among, titles),
    about: (shown) => [
      amountOf(shown) && strong(t("confirm.amount", { amount: amountOf(shown) })),
      t("confirm.about_shop"),
      t("confirm.about"),
    ],
    action: t("confirm.action"),
    send: () => api.confirmOrder(order.order_id, among),
    done: ({ order_id: id }) => t("confirm.done", { id }),
  });

/**
 * A missing unit is not the buyer's fault, so the form stops suggesting a cancel that counts as the buyer's.
 * @param {{ target: HTMLInputElement }} event
 */
function blameStock({ target }) {
  const reason = target.form?.querySelector("select");
  if (target.checked && reason?.value === "user") reason.value = "stock";
}

/** @type {(shown: Shown, deed: "cancel" | "refund") => void} */
function giveBack({ order, among, titles }, deed) {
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
    subject: subjectOf(order, among, titles),
    about,
    fields: [
      { name: "reason", label: t("order.reason"), options, value: "user" },
      ...(state === "waiting"
        ? []
        : [{ name: "missing", label: t("order.missing"), type: "checkbox", onchange: blameStock }]),
    ],
    action: ({ missing }) => t(missing ? `${deed}.without_restock` : `${deed}.action`),
    danger: true,
    send: async (values, _, { current }) => {
      const reason = /** @type {keyof typeof options} */ (values.reason);
      const restock = values.missing ? false : undefined;
      const closed = await api.cancelOrder(id, among, { reason, restock, refund: deed === "refund" });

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

/**
 * The usual advice is to cancel the open orders, which the console does not offer before a take-over.
 * @type {(thrown: unknown) => never}
 */
function adviseTakeOver(thrown) {
  const mustWait = Problem.of(thrown).code === "open_orders" && currentToken()?.awaits_take_over;
  throw mustWait ? objection(t("erase.awaits_take_over")) : thrown;
}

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
        const { erased_orders, done } = await api.eraseBuyer(pin).catch(adviseTakeOver);
        count += erased_orders;
        if (done) forgetAccount(pin);
        if (done && count === 0) throw objection(t("erase.none"));
        if (done || erased_orders === 0) return done;
      }
    },
    done: (isDone) => {
      if (!isDone) return t("erase.again", { count });

      location.replace(linkTo("orders"));
      return t("erase.done", { count });
    },
  });
}
