// Selecting promotions in the list, and stopping, resuming or rescheduling them together.
//
// Invariant: an action applies only to selected promotions that are on the screen. Each one that
// succeeds is deselected, so a retry repeats only those that failed.

import { api, Problem } from "../base/api.js";
import { element, redraw } from "../base/dom.js";
import { fromField, now } from "../base/time.js";
import { openDialog } from "../parts/dialog.js";
import { timeField } from "../parts/fields.js";
import { button, list } from "../parts/parts.js";
import { mistake, refusalText } from "../parts/refusal.js";
import { t } from "../texts/language.js";
import { questionsAboutChanges } from "./doubts.js";
import { mayMove } from "./find.js";
import { checkEnd } from "./form.js";

/** @type {Set<string>} */
const selected = new Set();

/** @param {Promotion} promotion */
const isSelected = ({ promotion_id }) => selected.has(promotion_id);

/** @param {Promotion} promotion */
const isOpen = ({ state }) => state !== "ended" && state !== "deleted";

/** @type {(promotions: Promotion[], label?: string) => Node} */
function checkbox(promotions, label) {
  /** @param {{ target: HTMLInputElement }} event */
  const onchange = ({ target }) => {
    for (const { promotion_id } of promotions) selected[target.checked ? "add" : "delete"](promotion_id);
    redraw();
  };
  const checked = promotions.length > 0 && promotions.every(isSelected);
  const disabled = promotions.length === 0;
  return element("input", { type: "checkbox", "aria-label": label, checked, disabled, onchange });
}

/** @type {(promotion: Promotion, name: Child) => Node} */
export const selectable = (promotion, name) =>
  element(
    "div",
    { class: "selectable" },
    checkbox([promotion].filter(isOpen), t("bulk.select", { id: promotion.promotion_id })),
    element("div", {}, name),
  );

/** @param {Promotion[]} shown */
export function bulkActions(shown) {
  const open = shown.filter(isOpen);
  const chosen = open.filter(isSelected);
  const { stopped = [], others = [] } = Object.groupBy(chosen, ({ state }) =>
    state === "stopped" ? "stopped" : "others",
  );
  return element(
    "div",
    { class: "bulk" },
    element("label", {}, checkbox(open), chosen.length ? t("bulk.selected", { count: chosen.length }) : t("bulk.all")),
    others.length > 0 && button(t("stop.button"), () => stopOrResume(others, "stop")),
    stopped.length > 0 && button(t("resume.button"), () => stopOrResume(stopped, "resume")),
    chosen.length > 0 && button(t("reschedule.button"), () => reschedule(chosen)),
  );
}

/** @param {Promotion[]} promotions */
const names = (promotions) =>
  list(
    promotions.map(({ promotion_id: id, title }) => (title.trim() ? `${title} (${id})` : id)),
    "names",
  );

/** @type {(promotions: Promotion[], deed: "stop" | "resume") => Node} */
const stopOrResume = (promotions, deed) =>
  openDialog({
    title: t(`${deed}.several`, { count: promotions.length }),
    about: [names(promotions), t(`${deed}.about`)],
    action: t(`${deed}.button`),
    danger: deed === "stop",
    send: (_, tell) => applyToEach(promotions, tell, ({ promotion_id }) => api[`${deed}Promotion`](promotion_id)),
    done: () => t("bulk.done", { count: promotions.length }),
  });

/** @param {Promotion[]} promotions */
const reschedule = (promotions) =>
  openDialog({
    title: t("reschedule.title", { count: promotions.length }),
    about: [names(promotions)],
    fields: [
      timeField("starts_at", t("terms.starts"), null, t("reschedule.keeps_start")),
      timeField("ends_at", t("terms.ends"), null, t("reschedule.keeps_duration")),
    ],
    action: t("reschedule.button"),
    doubts: (values) => questionsAboutChanges(promotions.filter(isSelected), (one) => newSchedule(one, values)),
    send: (values, tell) =>
      applyToEach(promotions, tell, (one) =>
        // Without the version, a new end would reopen a sale that was cancelled in the meantime.
        api.changePromotion(one.promotion_id, { ...newSchedule(one, values), expected_version: one.version }),
      ),
    done: () => t("bulk.done", { count: promotions.length }),
  });

/**
 * A new start moves the draw by the same amount, and the end too unless one is entered.
 * @type {(promotion: Promotion, values: Values) => { starts_at?: string, ends_at?: string, draw?: { at: string } }}
 */
function newSchedule(promotion, values) {
  const { promotion_id: id, starts_at, created_at, ends_at, draw } = promotion;
  const [start, end] = [values.starts_at, values.ends_at].map((typed) => fromField(typed) ?? undefined);
  if (!start) {
    if (!end) throw mistake("starts_at", t("reschedule.empty"));
    checkEnd({ starts_at, ends_at: end });
    return { ends_at: end };
  }
  if (!mayMove(promotion)) throw mistake("starts_at", t("reschedule.started", { id }));
  /** @param {string} at */
  const moved = (at) => new Date(Date.parse(at) + Date.parse(start) - Date.parse(starts_at ?? created_at)).toJSON();
  const newDraw = draw && !draw.seed ? { at: moved(draw.at) } : undefined;
  if (newDraw && Date.parse(newDraw.at) <= now()) throw mistake("starts_at", t("reschedule.draw_past", { id }));
  const newEnd = end ?? (ends_at && moved(ends_at));
  return checkEnd({ starts_at: start, ...(newEnd && { ends_at: newEnd }), draw: newDraw });
}

/**
 * Continues after a promotion is refused, and reports all refusals at the end. Any other failure
 * would affect the remaining promotions too, so it ends the action.
 * @param {Promotion[]} promotions
 * @param {(progress: string) => void} tell
 * @param {(promotion: Promotion) => Promise<unknown>} apply
 */
async function applyToEach(promotions, tell, apply) {
  const refusals = [];
  const progress = () =>
    t("bulk.progress", { count: promotions.filter((one) => !isSelected(one)).length, all: promotions.length });
  for (const promotion of promotions.filter(isSelected)) {
    tell(progress());
    try {
      await apply(promotion);
      selected.delete(promotion.promotion_id);
    } catch (thrown) {
      const problem = Problem.of(thrown);
      if (![400, 404, 409, 410].includes(problem.status)) throw problem;
      refusals.push(t("word.named", { name: promotion.promotion_id, text: refusalText(problem) }));
    }
  }
  if (refusals.length > 0) throw new Problem({ detail: [progress(), ...refusals].join("\n") });
}
