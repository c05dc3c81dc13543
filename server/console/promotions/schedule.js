// The start, the end and the duration that a dialog will give a sale.

import { fromField, movedOnClock, now, onClockMs, span, time, toField } from "../base/time.js";
import { t } from "../texts/language.js";
import { startOf } from "./find.js";

/**
 * `Starts: 2027-11-11 10:00:00 · Ends: 2027-11-11 12:00:00 · Duration: 2 h`. An undefined time stays as the `existing`
 * promotion has it. A new start that is missing or has passed means now.
 * @type {(times: Pick<Terms, "starts_at" | "ends_at">, existing?: Promotion) => string}
 */
export function scheduleText({ starts_at, ends_at }, existing) {
  const start = starts_at === undefined && existing ? startOf(existing) : ifComing(starts_at);
  const end = ends_at === undefined ? existing?.ends_at : ends_at;
  const seconds = Math.round((Date.parse(end ?? "") - (start ? Date.parse(start) : now())) / 1000);

  const parts = [
    { name: t("terms.starts"), text: start ? time(start) : t("word.at_once") },
    { name: t("terms.ends"), text: end ? time(end) : t("word.never") },
    ...(seconds > 0 ? [{ name: t("terms.duration"), text: span(seconds * 1000) }] : []),
  ];
  const isOver = end && !ifComing(end);
  return [...parts.map((part) => t("word.named", part)), ...(isOver ? [t("terms.over")] : [])].join(" · ");
}

/** @param {Maybe<string>} at */
const ifComing = (at) => (at && Date.parse(at) > now() ? at : null);

/**
 * Moves a form's end and draw with its start, each until the user enters another time for it. As in a reschedule, a
 * move by whole days keeps their times of day.
 * @type {(dialog: HTMLDialogElement, opened: Promotion) => void}
 */
export function followStart(dialog, opened) {
  const [start] = dialog.querySelectorAll(/** @type {"input"} */ ("[name=starts_at]"));
  if (!start) return;
  const openedMs = onClockMs(toField(opened.starts_at ?? opened.created_at));

  for (const later of dialog.querySelectorAll(/** @type {"input"} */ ("[name=ends_at], [name='draw.at']"))) {
    const original = fromField(later.value);
    if (!original) continue;

    let moved = later.value;
    start.addEventListener("input", () => {
      if (!fromField(start.value) || later.value !== moved) return;
      later.value = toField(movedOnClock(original, onClockMs(start.value) - openedMs));
      moved = later.value;
      later.dispatchEvent(new Event("input", { bubbles: true }));
    });
  }
}
