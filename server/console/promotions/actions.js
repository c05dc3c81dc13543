// What can be done with a promotion.

import { may } from "../base/access.js";
import { api } from "../base/api.js";
import { fromField, time } from "../base/time.js";
import { openDialog } from "../parts/dialog.js";
import { timeField } from "../parts/fields.js";
import { halfWidth } from "../parts/numbers.js";
import { button, link, strong } from "../parts/parts.js";
import { mistake } from "../parts/refusal.js";
import { sentences, t } from "../texts/language.js";
import { callOff, deletePromotion, discard, stop } from "./closing.js";
import { withWarnings } from "./doubts.js";
import { hasPendingDraw, isOpen } from "./find.js";
import { changePromotion, checkEnd, createPromotion } from "./form.js";
import { questionsAboutOverlaps } from "./overlaps.js";
import { scheduleText } from "./schedule.js";
import { isOwnDraw, reasonsNow, reasonsWithout } from "./standing.js";
import { subjectOf } from "./subject.js";

/** @type {(promotion: Editable, mayDiscard: boolean) => Child[]} */
export const actions = (promotion, mayDiscard) => [
  may("find_orders") && link(t("orders.title"), "orders", { promotion: promotion.promotion_id }, "button"),
  may("find_orders") &&
    promotion.waiting_list &&
    link(t("order.waiting_list"), "orders", { promotion: promotion.promotion_id, state: "waiting" }, "button"),
  may("change_promotions") && changes(promotion),
  mayDiscard && button(t("discard.button"), () => discard(promotion), "danger"),
  may("administer") &&
    promotion.state !== "deleted" && [
      button(t("call_off.button"), () => callOff(promotion), "danger"),
      button(t("delete.button"), () => deletePromotion(promotion), "danger"),
    ],
];

/** @param {Editable} promotion */
function changes(promotion) {
  const { state, remaining } = promotion;
  return [
    button(t("duplicate.button"), () => createPromotion(promotion)),
    state === "ended" && remaining > 0 && button(t("remove_units.button"), () => removeUnits(promotion)),
    state === "ended" && button(t("go_on.button"), () => goOn(promotion)),
    isOpen(promotion) && [
      button(t("add.button"), () => addQuantity(promotion)),
      button(t("word.change"), () => changePromotion(promotion)),
      state === "stopped"
        ? button(t("resume.button"), () => resume(promotion), "main")
        : button(t("stop.button"), () => stop(promotion)),
    ],
  ];
}

/** @param {Promotion} promotion */
const hasEnded = ({ state }) => state === "ended";

/**
 * Why nobody gets the units that an action puts on sale, or who gets them before new buyers.
 * @type {(reasons: string[], promotion: Promotion) => string}
 */
const aboutBuyers = (reasons, { waiting }) => sentences(...reasons) || (waiting ? t("standing.waiting_first") : "");

/** @type {(done: string, saved: Promotion) => string} */
const withStanding = (done, saved) => sentences(done, aboutBuyers(reasonsNow(saved), saved));

/** @param {Promotion} promotion */
const aboutResuming = (promotion) => aboutBuyers(reasonsWithout(promotion, "stopped"), promotion) || t("resume.about");

/** @param {Promotion} promotion */
const resume = (promotion) =>
  openDialog({
    title: t("resume.title", { id: promotion.promotion_id }),
    subject: subjectOf(promotion, ({ state }) => state === "stopped", aboutResuming),
    about: (shown) => [aboutResuming(shown)],
    action: t("resume.action"),
    send: () => api.resumePromotion(promotion.promotion_id),
    done: (saved) => withStanding(t("resume.done", { id: saved.promotion_id }), saved),
  });

/**
 * The dialog asks again after another adjustment, so that two people who restock at once do not add twice.
 * @param {Promotion} promotion
 */
function addQuantity(promotion) {
  const id = promotion.promotion_id;

  openDialog({
    title: t("add.title", { id }),
    subject: subjectOf(promotion, isOpen, ({ added }) => added),
    about: ({ remaining, original, added }, { add_quantity }) => [
      added !== promotion.added && strong(t("add.adjusted", { units: signed(added - promotion.added) })),
      t("add.about", { remaining, all: original + added }),
      !halfWidth(add_quantity).startsWith("-") && strong(t("add.set_aside")),
    ],
    fields: [
      { name: "add_quantity", label: t("add.label"), number: "whole", required: true, min: 0 - promotion.remaining },
    ],
    action: t("add.action"),
    doubts: ({ add_quantity }) => {
      if (Number(add_quantity) === 0) throw mistake("add_quantity", t("add.zero"));
      return [];
    },
    send: ({ add_quantity }, _, { current }) => adjustStock(current, Number(add_quantity)),
    done: (text) => text,
  });
}

/** @param {number} units */
const signed = (units) => units.toLocaleString("en", { signDisplay: "always" });

/**
 * The message has no remaining units, because waiting orders take theirs only after the response.
 * @type {(current: Promotion, units: number) => Promise<string>}
 */
async function adjustStock({ promotion_id: id, version }, units) {
  const saved = await api.changePromotion(id, { add_quantity: units, expected_version: version });

  const done = t(units > 0 ? "add.added" : "add.removed", { id, count: Math.abs(units) });
  return withWarnings(units > 0 ? withStanding(done, saved) : done, saved);
}

/** @param {Promotion} promotion */
function removeUnits(promotion) {
  const { promotion_id: id, remaining } = promotion;
  const units = { number: /** @type {const} */ ("whole"), required: true, min: 1, max: remaining };

  openDialog({
    title: t("remove_units.title", { id }),
    subject: subjectOf(promotion, hasEnded, (one) => one.remaining),
    about: (shown) => [t("remove_units.about", shown)],
    fields: [{ name: "units", label: t("remove_units.label"), value: String(remaining), ...units }],
    action: t("remove_units.action"),
    send: ({ units }, _, { current }) => adjustStock(current, -Number(units)),
    done: (text) => text,
  });
}

/**
 * A draw that a call-off has prevented is no obstacle once its time has passed.
 * @param {Promotion} promotion
 */
const hasMissedDraw = (promotion) =>
  hasPendingDraw(promotion) && promotion.obstacles?.every((obstacle) => !isOwnDraw(obstacle));

/** @param {Promotion} promotion */
const aboutReopening = (promotion) => [
  promotion.called_off_at && t("go_on.called_off", { time: time(promotion.called_off_at) }),
  sentences(...reasonsWithout(promotion, "ended")) || t("go_on.about", promotion),
];

/** @param {Promotion} promotion */
function goOn(promotion) {
  const id = promotion.promotion_id;
  /** @param {Values} values */
  const newEnd = ({ ends_at }) => checkEnd({ ends_at: fromField(ends_at) });

  openDialog({
    title: t("go_on.title", { id }),
    subject: subjectOf(promotion, hasEnded, aboutReopening),
    about: (shown) => [...aboutReopening(shown), shown.remaining > 0 && strong(t("go_on.set_aside"))],
    fields: [timeField("ends_at", t("terms.ends"), null, t("hint.never"))],
    preview: ({ ends_at }) => scheduleText({ starts_at: promotion.starts_at, ends_at: fromField(ends_at) }),
    action: t("go_on.button"),
    doubts: async (values, current) => {
      const changes = newEnd(values);
      // An ended sale overlaps nothing, whatever its times are.
      const ended = { ...promotion, sku_ids: [] };
      const overlaps = await questionsAboutOverlaps([ended], () => ({ ...changes, sku_ids: promotion.sku_ids }));

      return [
        ...(hasMissedDraw(current) ? [t("question.missed_draw", { time: time(current.draw?.at) })] : []),
        ...(changes.ends_at ? [] : [t("question.no_end")]),
        ...overlaps,
      ];
    },
    send: async (values, _, { current }) => {
      const saved = await api.changePromotion(id, { ...newEnd(values), expected_version: current.version });
      if (!hasMissedDraw(current)) return saved;

      // The node closes the missed draw only after its response.
      return { ...saved, obstacles: saved.obstacles?.filter((obstacle) => !isOwnDraw(obstacle)) };
    },
    done: (saved) => withWarnings(withStanding(t("go_on.done", { id }), saved), { ...saved, pool_warnings: [] }),
  });
}
