// Selecting promotions in the list, and stopping, resuming, rescheduling or discarding them together.
//
// Invariant: an action applies only to selected promotions that match the list's search, and its dialog
// lists them. Each one that succeeds, or may have, is deselected, so a retry never applies a change twice.

import { api, Problem } from "../base/api.js";
import { element, redraw } from "../base/dom.js";
import { placeOf } from "../base/place.js";
import { fromField, movedOnClock, now, onClockMs, time } from "../base/time.js";
import { openDialog } from "../parts/dialog.js";
import { timeField } from "../parts/fields.js";
import { button, list, strong } from "../parts/parts.js";
import { mistake, objection, refusalText } from "../parts/refusal.js";
import { sentences, t } from "../texts/language.js";
import { nameAndId, names } from "./cells.js";
import { aboutDraws } from "./closing.js";
import { questionsAboutChanges } from "./doubts.js";
import { hasPendingDraw, isOpen, isUnused, mayMove, readPromotions } from "./find.js";
import { checkEnd } from "./form.js";
import { findMembers, remarkOnMembers } from "./pools.js";
import { scheduleText } from "./schedule.js";
import { readAllSame, subjectOfAll } from "./subject.js";

/** @type {Set<string>} */
const selected = new Set();

// A selection that outlived a visit to another page would surprise the user.
addEventListener("hashchange", () => {
  if (placeOf(location.hash).view !== "promotions") selected.clear();
});

/** @param {Promotion} promotion */
const isSelected = ({ promotion_id }) => selected.has(promotion_id);

/** @type {(promotions: Promotion[], isWanted: boolean) => void} */
function select(promotions, isWanted) {
  for (const { promotion_id } of promotions) selected[isWanted ? "add" : "delete"](promotion_id);
  redraw();
}

/** @type {(promotions: Promotion[], label?: string) => Node} */
function checkbox(promotions, label) {
  /** @param {{ target: HTMLInputElement }} event */
  const onchange = ({ target }) => select(promotions, target.checked);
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

/** @param {Promotion[]} matches */
export const chosenOf = (matches) => matches.filter(isOpen).filter(isSelected);

/**
 * `matches` also has the promotions of the list's other pages, as far as they were read.
 * @type {(shown: Promotion[], matches: Promotion[], known: import("./pools.js").KnownMembers) => Node}
 */
export function bulkActions(shown, matches, { checked, members }) {
  const [open, allOpen] = [shown, matches].map((promotions) => promotions.filter(isOpen));
  const chosen = chosenOf(matches);
  const reachesOtherPages = chosen.length > chosenOf(shown).length;
  const mayExtend = allOpen.length > open.length && chosen.length > 0 && chosen.length < allOpen.length;

  const { stopped = [], others = [] } = Object.groupBy(chosen, ({ state }) =>
    state === "stopped" ? "stopped" : "others",
  );
  const unused = idsOf(chosen).every((id) => checked.has(id)) ? discardable(chosen, members) : [];
  return element(
    "div",
    { class: "bulk" },
    element(
      "label",
      {},
      checkbox(reachesOtherPages ? allOpen : open),
      chosen.length ? t("bulk.selected", { count: chosen.length }) : t("bulk.all"),
    ),
    others.length > 0 && button(t("stop.button"), () => stopSeveral(others, selected)),
    stopped.length > 0 && button(t("resume.button"), () => resume(stopped)),
    chosen.length > 0 && button(t("reschedule.button"), () => reschedule(chosen)),
    unused.length > 0 && button(t("discard.button"), () => discard(chosen, unused)),
    mayExtend && button(t("bulk.all_pages", { count: allOpen.length }), () => select(allOpen, true)),
  );
}

/** @param {{ promotion_id: string }[]} promotions */
const idsOf = (promotions) => promotions.map(({ promotion_id }) => promotion_id);

/**
 * Stops these sales, and skips those that have ended.
 * @param {(import("./cells.js").Named & Partial<Promotion>)[]} sales
 * @param {Set<string>} pending The IDs that are still to be stopped. The dialog removes those that are done.
 * @param {() => Promise<void>} [finish] Runs once none of the sales is on sale.
 */
export function stopSeveral(sales, pending, finish) {
  const batch = new Batch(pending);
  const ids = new Set(idsOf(sales));

  /** @param {Promotion[]} members */
  function aboutOtherMembers(members) {
    const others = members.filter(({ promotion_id, state }) => !ids.has(promotion_id) && state !== "stopped");
    if (others.length === 0) return [];
    return [strong(t("stop.other_members", { count: others.length })), names(others), aboutDraws(others)];
  }

  return openDialog({
    title: t("stop.several", { count: sales.length }),
    subject: subjectOfAll(sales),
    about: [names(sales), t("stop.about"), aboutDraws(sales)],
    remark: remarkOnMembers(sales, aboutOtherMembers),
    action: t("stop.button"),
    danger: true,
    send: async (_, tell) => {
      const count = await batch.apply(sales, tell, {
        send: ({ promotion_id }) => api.stopPromotion(promotion_id),
        isApplied: (_, current) => current?.state === "stopped",
        skipsEnded: true,
      });
      await finish?.();
      return count;
    },
    done: (count) => batch.report(t("stop.done_several", { count })),
  });
}

/** @param {Promotion[]} promotions */
function resume(promotions) {
  const batch = new Batch(selected);

  openDialog({
    title: t("resume.several", { count: promotions.length }),
    subject: subjectOfAll(promotions),
    about: [names(promotions), t("resume.about_several")],
    action: t("resume.button"),
    send: (_, tell) =>
      batch.apply(promotions, tell, {
        send: ({ promotion_id }) => api.resumePromotion(promotion_id),
        isApplied: (_, current) => Boolean(current && isOpen(current) && current.state !== "stopped"),
      }),
    done: (count) => batch.report(t("bulk.done", { count })),
  });
}

/**
 * Those of `chosen` that have had no order, without the pools whose `members` would stay. The
 * members come first, because a pool can be discarded only after them.
 * @type {(chosen: Promotion[], members: Promotion[]) => Promotion[]}
 */
function discardable(chosen, members) {
  const unused = chosen.filter(isUnused);
  const ids = new Set(idsOf(unused));
  const needed = new Set(members.filter((one) => !ids.has(one.promotion_id)).flatMap(({ pools = [] }) => pools));

  return unused
    .filter(({ promotion_id }) => !needed.has(promotion_id))
    .sort((one, other) => (other.pools?.length ?? 0) - (one.pools?.length ?? 0));
}

/** @type {(chosen: Promotion[], unused: Promotion[]) => void} */
function discard(chosen, unused) {
  const batch = new Batch(selected);
  const read = async () => {
    await readAllSame(chosen);
    const promotions = discardable(chosen, await findMembers(chosen.filter(isUnused)));
    if (promotions.length === 0) throw objection(t("discard.staying", { count: chosen.length }));
    return promotions;
  };

  openDialog({
    title: t("discard.several", { count: unused.length }),
    subject: { shown: unused, read, essence: idsOf },
    about: (promotions) => [
      t("discard.about_several", { count: promotions.length }),
      names(promotions),
      promotions.length < chosen.length && t("discard.staying", { count: chosen.length - promotions.length }),
    ],
    action: t("discard.button"),
    danger: true,
    send: (_, tell, { shown }) =>
      batch.apply(shown, tell, {
        send: ({ promotion_id }) => api.discardPromotion(promotion_id),
        isApplied: (_, current) => !current,
      }),
    done: (count) => batch.report(t("discard.done_several", { count })),
  });
}

/** @param {Promotion} promotion */
const plannedStart = ({ starts_at, created_at }) => starts_at ?? created_at;

/** @param {Promotion[]} promotions */
const startsOf = (promotions) => promotions.map(plannedStart).sort();

/**
 * What a new schedule is worked out from.
 * @param {Promotion} promotion
 */
const scheduleOf = (promotion) =>
  [isOpen(promotion), promotion.starts_at, promotion.ends_at, promotion.draw?.at].join();

/**
 * Reads those of `shown` that are still to be moved. The others keep their earlier times, and so do those that have
 * ended, because the new times are worked out from the earliest start of all.
 * @param {Promotion[]} shown
 * @returns {Promise<Promotion[]>}
 */
async function readSelected(shown = []) {
  const found = await readAllSame(shown.filter(isSelected));

  return shown.map((one) => {
    if (!isSelected(one)) return one;
    const current = found.get(one.promotion_id);
    return current && isOpen(current) ? current : { ...one, state: "ended" };
  });
}

/** @param {Promotion[]} promotions */
function reschedule(promotions) {
  const batch = new Batch(selected);
  const ids = idsOf(promotions);
  const otherPools = new Set(promotions.flatMap(({ pools = [] }) => pools).filter((id) => !ids.includes(id)));

  /** @type {(shown: Promotion[], values: Values) => Child[]} */
  function about(shown, values) {
    const moved = idsOf(shown.filter((one, at) => isOpen(one) && scheduleOf(one) !== scheduleOf(promotions[at])));
    const ended = idsOf(shown.filter((one) => !isOpen(one)));
    return [
      list(
        shown.filter(isOpen).map((one) => [nameAndId(one), " ", strong(resultText(one, shown, values))]),
        "names schedules",
      ),
      moved.length > 0 && strong(t("reschedule.moved", { ids: moved.join(", ") })),
      ended.length > 0 && strong(t("bulk.ended", { ids: ended.join(", ") })),
      shown.length > 1 && t("reschedule.shifts", { time: time(startsOf(shown)[0]) }),
      otherPools.size > 0 && t("reschedule.other_pools", { ids: [...otherPools].join(", ") }),
    ];
  }

  return openDialog({
    title: t("reschedule.title", { count: promotions.length }),
    subject: { shown: promotions, read: readSelected, essence: (all) => all.map(scheduleOf) },
    about,
    fields: [
      timeField("starts_at", t("terms.starts"), null, t("reschedule.keeps_start")),
      timeField("ends_at", t("terms.ends"), null, t("reschedule.keeps_duration")),
    ],
    action: t("reschedule.button"),
    doubts: (values, current) =>
      questionsAboutChanges(current.filter(isOpen).filter(isSelected), (one) => newSchedule(one, current, values)),
    send: (values, tell, { current }) =>
      batch.apply(current.filter(isOpen), tell, {
        // Without the version, a new end would reopen a sale that was called off in the meantime.
        send: (one) =>
          api.changePromotion(one.promotion_id, {
            ...newSchedule(one, current, values),
            expected_version: one.version,
          }),
        isApplied: (one, saved) => {
          const { starts_at = one.starts_at, ends_at = one.ends_at } = newSchedule(one, current, values);
          return saved?.starts_at === starts_at && saved.ends_at === ends_at;
        },
      }),
    done: (count) => batch.report(t("bulk.done", { count })),
  });
}

/**
 * The times that a promotion will have. It keeps its own as long as the entered ones would be refused.
 * @type {(promotion: Promotion, all: Promotion[], values: Values) => string}
 */
function resultText(promotion, all, values) {
  try {
    return scheduleText(newSchedule(promotion, all, values), promotion);
  } catch (thrown) {
    if (!(thrown instanceof Problem)) throw thrown;
    return scheduleText({}, promotion);
  }
}

/**
 * The entered times are those of the earliest of `all`, and the others keep their distance from it on the clock.
 * A new start moves the draw by the same amount, and the end too unless one is entered.
 * @type {(promotion: Promotion, all: Promotion[], values: Values) =>
 *   { starts_at?: string, ends_at?: string, draw?: { at: string } }}
 */
function newSchedule(promotion, all, values) {
  const { promotion_id: id, starts_at, ends_at, draw } = promotion;
  const [start, end] = [values.starts_at, values.ends_at].map((typed) => fromField(typed) ?? undefined);
  const [earliest] = startsOf(all);

  // A pool lasts as long as its last member. Sales that keep running all get the same end.
  const [last] = startsOf([promotion, ...all.filter(({ pools }) => pools?.includes(id))]).slice(-1);
  const distanceMs = start || Date.parse(last) > now() ? onClockMs(last) - onClockMs(earliest) : 0;
  const enteredEnd = end && movedOnClock(end, distanceMs);

  if (!start) {
    if (!enteredEnd) throw mistake("starts_at", t("reschedule.empty"));
    checkEnd({ starts_at, ends_at: enteredEnd });
    return { ends_at: enteredEnd };
  }
  if (!mayMove(promotion)) throw mistake("starts_at", t("reschedule.started", { id }));

  /** @param {string} at */
  const moved = (at) => movedOnClock(at, onClockMs(start) - onClockMs(earliest));
  const newDraw = draw && hasPendingDraw(promotion) ? { at: moved(draw.at) } : undefined;
  if (newDraw && Date.parse(newDraw.at) <= now()) throw mistake("starts_at", t("reschedule.draw_past", { id }));

  const newEnd = enteredEnd ?? (ends_at && moved(ends_at));
  if (!enteredEnd && newEnd && Date.parse(newEnd) <= now())
    throw mistake("starts_at", t("reschedule.end_past", { id, time: time(newEnd) }));

  return checkEnd({ starts_at: moved(plannedStart(promotion)), ...(newEnd && { ends_at: newEnd }), draw: newDraw });
}

/**
 * @template Sale
 * @typedef {object} Change
 * @property {(sale: Sale) => Promise<unknown>} send
 * @property {(sale: Sale, current?: Promotion) => boolean} isApplied Whether a lost request took effect.
 * @property {boolean} [skipsEnded] A sale that has ended or is gone needs no change.
 */

/** The refusals for a sale that has ended or is gone. */
const ENDED = ["ended", "deleted", "promotion_not_found"];

/** The progress of one dialog, whose button can be pressed again after a failure. */
class Batch {
  #pending;
  #applied = 0;

  /** @type {string[]} The IDs of the promotions whose requests may have taken effect. */
  #unknown = [];

  /** @type {string[]} The IDs of the promotions that were skipped, because they had ended. */
  #ended = [];

  /** @param {Set<string>} pending The IDs that are still to be changed. */
  constructor(pending) {
    this.#pending = pending;
  }

  /** @param {string} text */
  report(text) {
    return sentences(
      text,
      this.#ended.length > 0 && t("bulk.ended", { ids: this.#ended.join(", ") }),
      this.#unknown.length > 0 && t("bulk.unknown", { ids: this.#unknown.join(", ") }),
    );
  }

  /**
   * Changes the promotions that are still pending, and returns the number of all that it has changed. It
   * continues after a refusal, and reports all refusals at the end. Any other failure would affect the remaining
   * promotions too, so it ends the action.
   * @type {<Sale extends { promotion_id: string }>(promotions: Sale[], tell: (progress: string) => void,
   *   change: Change<Sale>) => Promise<number>}
   */
  async apply(promotions, tell, change) {
    const progress = () => this.report(t("bulk.progress", { count: this.#applied, all: promotions.length }));
    const failures = [];

    for (const promotion of promotions.filter(({ promotion_id }) => this.#pending.has(promotion_id))) {
      const id = promotion.promotion_id;
      tell(progress());

      const problem = await attempt(promotion, change);
      if (!problem || (change.skipsEnded && ENDED.includes(problem.code))) {
        this.#pending.delete(id);
        if (problem) this.#ended.push(id);
        else this.#applied++;
        continue;
      }

      if (problem.isAboutToken) throw problem;
      if (problem.mayBeDone) {
        this.#pending.delete(id);
        this.#unknown.push(id);
      }
      failures.push(t("word.named", { name: id, text: refusalText(problem) }));
      if (![400, 404, 409, 410].includes(problem.status)) break;
    }

    if (failures.length > 0) throw objection([progress(), ...failures].join("\n"));
    this.#pending.clear();
    return this.#applied;
  }
}

/**
 * Returns the problem unless the change took effect. If the response is lost, the promotion shows whether it did.
 * @type {<Sale extends { promotion_id: string }>(promotion: Sale, change: Change<Sale>) =>
 *   Promise<Problem | undefined>}
 */
async function attempt(promotion, { send, isApplied }) {
  try {
    await send(promotion);
  } catch (thrown) {
    const problem = Problem.of(thrown);
    const found = problem.mayBeDone && (await readPromotions([promotion.promotion_id]).catch(() => null));
    if (!found || !isApplied(promotion, found.get(promotion.promotion_id))) return problem;
  }
}
