// What can be done with a promotion.

import { may } from "../base/access.js";
import { api } from "../base/api.js";
import { linkTo } from "../base/place.js";
import { fromField } from "../base/time.js";
import { openDialog } from "../parts/dialog.js";
import { timeField } from "../parts/fields.js";
import { button, link } from "../parts/parts.js";
import { t } from "../texts/language.js";
import { withWarnings } from "./doubts.js";
import { isUnused } from "./find.js";
import { changePromotion, checkEnd, createPromotion } from "./form.js";

/** @param {Promotion} promotion */
export const actions = (promotion) => [
  may("find_orders") && link(t("orders.title"), "orders", { promotion: promotion.promotion_id }, "button"),
  may("find_orders") &&
    promotion.waiting_list &&
    link(t("order.waiting_list"), "orders", { promotion: promotion.promotion_id, state: "waiting" }, "button"),
  may("change_promotions") && changes(promotion),
  may("change_promotions") && isUnused(promotion) && button(t("discard.button"), () => discard(promotion), "danger"),
  may("administer") &&
    promotion.state !== "deleted" && [
      button(t("call_off.button"), () => callOff(promotion), "danger"),
      button(t("delete.button"), () => confirm(promotion, "delete"), "danger"),
    ],
];

/** @param {Promotion} promotion */
function changes(promotion) {
  const { state, remaining } = promotion;
  const deed = state === "stopped" ? "resume" : "stop";
  return [
    button(t("duplicate.button"), () => createPromotion(promotion)),
    state === "ended" && remaining > 0 && button(t("remove_units.button"), () => removeUnits(promotion)),
    state === "ended" && button(t("go_on.button"), () => goOn(promotion)),
    !["ended", "deleted"].includes(state) && [
      button(t("add.button"), () => addQuantity(promotion)),
      button(t("word.change"), () => changePromotion(promotion)),
      button(t(`${deed}.button`), () => confirm(promotion, deed), deed === "resume" ? "main" : undefined),
    ],
  ];
}

/** @type {(promotion: Promotion, deed: "stop" | "resume" | "delete") => Node} */
const confirm = ({ promotion_id: id, remaining, held }, deed) =>
  openDialog({
    title: t(`${deed}.title`, { id }),
    about: [t(`${deed}.about`, { remaining, held })],
    action: t(`${deed}.action`),
    danger: deed !== "resume",
    send: () => api[`${deed}Promotion`](id),
    done: () => t(`${deed}.done`, { id }),
  });

/** @param {Promotion} promotion */
const discard = ({ promotion_id: id }) =>
  openDialog({
    title: t("discard.title", { id }),
    about: [t("discard.about")],
    action: t("discard.action"),
    danger: true,
    send: () => api.discardPromotion(id),
    done: () => {
      location.hash = linkTo("promotions");
      return t("discard.done", { id });
    },
  });

/**
 * It names the version that was seen: two people who restock at once do not add twice.
 * @param {Promotion} promotion
 */
const addQuantity = ({ promotion_id: id, remaining, version }) =>
  openDialog({
    title: t("add.title", { id }),
    about: [t("add.about", { remaining })],
    fields: [{ name: "add_quantity", label: t("add.label"), number: "whole", required: true, min: 0 - remaining }],
    action: t("add.action"),
    send: (values) => api.changePromotion(id, { add_quantity: Number(values.add_quantity), expected_version: version }),
    done: (saved) => withWarnings(t("add.done", { id, remaining: saved.remaining }), saved),
  });

/** @param {Promotion} promotion */
const removeUnits = ({ promotion_id: id, remaining, version }) =>
  openDialog({
    title: t("remove_units.title", { id }),
    about: [t("remove_units.about", { remaining })],
    fields: [
      {
        name: "units",
        label: t("remove_units.label"),
        number: "whole",
        required: true,
        min: 1,
        max: remaining,
        value: String(remaining),
      },
    ],
    action: t("remove_units.action"),
    send: ({ units }) => api.changePromotion(id, { add_quantity: -Number(units), expected_version: version }),
    done: (saved) => t("add.done", { id, remaining: saved.remaining }),
  });

/** @param {Promotion} promotion */
const goOn = ({ promotion_id: id, remaining, version }) =>
  openDialog({
    title: t("go_on.title", { id }),
    about: [t("go_on.about", { remaining })],
    fields: [timeField("ends_at", t("terms.ends"), null, t("hint.never"))],
    action: t("go_on.button"),
    doubts: ({ ends_at }) => (ends_at ? [] : [t("question.no_end")]),
    send: ({ ends_at }) =>
      api.changePromotion(id, { ...checkEnd({ ends_at: fromField(ends_at) }), expected_version: version }),
    done: (saved) => withWarnings(t("go_on.done", { id }), saved),
  });

/** @param {Promotion} promotion */
const callOff = ({ promotion_id: id, held, confirmed }) =>
  openDialog({
    title: t("call_off.title", { id }),
    about: [t("call_off.about", { held, confirmed }), t("call_off.shop")],
    fields: [{ name: "refund", label: t("call_off.refund"), type: "checkbox" }],
    action: t("call_off.action"),
    danger: true,
    // A large one takes many calls. They go on as long as each gets further.
    send: async ({ refund }, tell) => {
      for (let before = Infinity; ; ) {
        const { held, confirmed, done } = await api.callOffPromotion(id, { refund: Boolean(refund) });
        const left = done ? 0 : held + (refund ? confirmed : 0);
        if (left === 0 || left >= before) return left;
        tell(t("call_off.progress", { left }));
        before = left;
      }
    },
    done: (left) => t(left ? "call_off.again" : "call_off.done", { id, left }),
  });
