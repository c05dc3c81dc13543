// Selecting promotions in the list, and stopping, resuming, rescheduling or discarding them together.
//
// Invariant: an action applies only to selected promotions that are on the screen. Each one that
// succeeds is deselected, so a retry repeats only those that failed.

import { api, Problem } from "../base/api.js";
import { element, redraw } from "../base/dom.js";
import { fromField, now, time } from "../base/time.js";
import { openDialog } from "../parts/dialog.js";
import { timeField } from "../parts/fields.js";
import { button, list } from "../parts/parts.js";
import { mistake, refusalText } from "../parts/refusal.js";
import { t } from "../texts/language.js";
import { questionsAboutChanges } from "./doubts.js";
import { isOpen, isUnused, mayMove } from "./find.js";
import { checkEnd } from "./form.js";

/** @type {Set<string>} */
const selected = new Set();

/** @param {Promotion} promotion */
const isSelected = ({ promotion_id }) => selected.has(promotion_id);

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
  const unused = chosen.filter(isUnused);
  return element(
    "div",
    { class: "bulk" },
    element("label", {}, checkbox(open), chosen.length ? t("bulk.selected", { count: chosen.length }) : t("bulk.all")),
    others.length > 0 && button(t("stop.button"), () => stopOrResume(others, "stop")),
    stopped.length > 0 && button(t("resume.button"), () => stopOrResume(stopped, "resume")),
    chosen.length > 0 && button(t("reschedule.button"), () => reschedule(chosen)),
    unused.length > 0 && button(t("discard.button"), () => discard(unused, chosen.length - unused.length)),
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

/** @type {(promotions: Promotion[], withOrders: number) => Node} */
function discard(promotions, withOrders) {
  // A pool can be discarded only after its members.
  const inOrder = promotions.toSorted((one, other) => (other.pools?.length ?? 0) - (one.pools?.length ?? 0));
  return openDialog({
    title: t("discard.several", { count: promotions.length }),
    about: [
      names(promotions),
      t("discard.about_several"),
      withOrders > 0 && t("discard.with_orders", { count: withOrders }),
    ],
    action: t("discard.button"),
    danger: true,
    send: (_, tell) => applyToEach(inOrder, tell, ({ promotion_id }) => api.discardPromotion(promotion_id)),
    done: () => t("discard.done_several", { count: promotions.length }),
  });
}

/** @param {Promotion} promotion */
const startMs = ({ starts_at, created_at }) => Date.parse(starts_at ?? created_at);

/** @param {Promotion[]} promotions */
const earliestMs = (promotions) => Math.min(...promotions.map(startMs));

/** @param {Promotion[]} promotions */
function reschedule(promotions) {
  const ids = promotions.map(({ promotion_id }) => promotion_id);
  const otherPools = new Set(promotions.flatMap(({ pools = [] }) => pools).filter((id) => !ids.includes(id)));

  return openDialog({
    title: t("reschedule.title", { count: promotions.length }),
    about: [
      names(promotions),
      promotions.length > 1 && t("reschedule.shifts", { time: time(earliestMs(promotions)) }),
      otherPools.size > 0 && t("reschedule.other_pools", { ids: [...otherPools].join(", ") }),
    ],
    fields: [
      timeField("starts_at", t("terms.starts"), null, t("reschedule.keeps_start")),
      timeField("ends_at", t("terms.ends"), null, t("reschedule.keeps_duration")),
    ],
    action: t("reschedule.button"),
    doubts: (values) =>
      questionsAboutChanges(promotions.filter(isSelected), (one) => newSchedule(one, promotions, values)),
    send: (values, tell) =>
      applyToEach(promotions, tell, (one) =>
        // Without the version, a new end would reopen a sale that was called off in the meantime.
        api.changePromotion(one.promotion_id, {
          ...newSchedule(one, promotions, values),
          expected_version: one.version,
        }),
      ),
    done: () => t("bulk.done", { count: promotions.length }),
  });
}

/** @type {(at: string, ms: number) => string} */
const shifted = (at, ms) => new Date(Date.parse(at) + ms).toJSON();

/**
 * The entered times are those of the earliest of `all`, and the others keep their distance from it.
 * A new start moves the draw by the same amount, and the end too unless one is entered.
 * @type {(promotion: Promotion, all: Promotion[], values: Values) =>
 *   { starts_at?: string, ends_at?: string, draw?: { at: string } }}
 */
function newSchedule(promotion, all, values) {
  const { promotion_id: id, starts_at, created_at, ends_at, draw } = promotion;
  const [start, end] = [values.starts_at, values.ends_at].map((typed) => fromField(typed) ?? undefined);
  // A pool lasts as long as its last member. Sales that keep running all get the same end.
  const lastMs = Math.max(...[promotion, ...all.filter(({ pools }) => pools?.includes(id))].map(startMs));
  const enteredEnd = end && shifted(end, start || lastMs > now() ? lastMs - earliestMs(all) : 0);
  if (!start) {
    if (!enteredEnd) throw mistake("starts_at", t("reschedule.empty"));
    checkEnd({ starts_at, ends_at: enteredEnd });
    return { ends_at: enteredEnd };
  }
  if (!mayMove(promotion)) throw mistake("starts_at", t("reschedule.started", { id }));
  /** @param {string} at */
  const moved = (at) => shifted(at, Date.parse(start) - earliestMs(all));
  const newDraw = draw && !draw.seed ? { at: moved(draw.at) } : undefined;
  if (newDraw && Date.parse(newDraw.at) <= now()) throw mistake("starts_at", t("reschedule.draw_past", { id }));
  const newEnd = enteredEnd ?? (ends_at && moved(ends_at));
  return checkEnd({ starts_at: moved(starts_at ?? created_at), ...(newEnd && { ends_at: newEnd }), draw: newDraw });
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
