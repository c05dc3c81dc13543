// Times as people read and type them.
//
// Invariant: they are in the time zone of whoever looks, and "now" is the node's.

import { t } from "../texts/language.js";

export const MINUTE_MS = 60_000;
export const HOUR_MS = 60 * MINUTE_MS;
export const DAY_MS = 24 * HOUR_MS;

let aheadMs = 0;

/** The node's time in milliseconds since 1970: sales start by its clock, not by this machine's. */
export const now = () => Date.now() + aheadMs;

/** @param {string} date The header of an answer that has just come. */
export function keepTime(date) {
  const ahead = Date.parse(date) - Date.now();
  // The header has whole seconds: less than two tell nothing.
  if (!Number.isNaN(ahead)) aheadMs = Math.abs(ahead) < 2000 ? 0 : ahead;
}

/** The name of the reader's time zone. */
export const ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;

/**
 * `2026-06-18 00:00:00`.
 * @param {Maybe<Moment>} at
 */
export const time = (at) => (at ? new Date(at).toLocaleString("sv") : "–");

/** @param {Moment} at */
export const dateOf = (at) => time(at).slice(0, 10);

/** @param {Moment} at */
export const clockOf = (at) => time(at).slice(11);

/**
 * The beginning of a day, or of one so many days later. Not every day has 24 hours.
 * @type {(date: string, later?: number) => string}
 */
export function midnight(date, later = 0) {
  const day = new Date(`${date}T00:00`);
  day.setDate(day.getDate() + later);
  return day.toJSON();
}

/**
 * How far the reader's zone is ahead of UTC at a moment, in milliseconds.
 * @param {Moment} at
 */
export const offsetMs = (at) => -new Date(at).getTimezoneOffset() * MINUTE_MS;

/**
 * A moment as the reader's clock shows it, in milliseconds. On this scale every day has 24 hours.
 * @param {Moment} at
 */
export const onClockMs = (at) => new Date(at).getTime() + offsetMs(at);

/**
 * Moves a moment on the reader's clock, so that a move by whole days keeps the time of day when the
 * clocks change.
 * @type {(at: string, ms: number) => string}
 */
export function movedOnClock(at, ms) {
  // An hour occurs twice when the clocks go back, and the second one must not become the first.
  if (ms === 0) return at;
  const withoutZone = new Date(onClockMs(at) + ms).toJSON().slice(0, -1);
  return new Date(withoutZone).toJSON();
}

/**
 * `2 days 03:04:05`; nothing below zero.
 * @param {number} ms
 */
export function countdown(ms) {
  const whole = Math.max(0, Math.ceil(ms / 1000)) * 1000;
  const clock = new Date(whole).toISOString().slice(11, 19);
  return whole < DAY_MS ? clock : `${t("time.days", { count: Math.floor(whole / DAY_MS) })} ${clock}`;
}

const UNITS = /** @type {const} */ ([
  ["time.days", DAY_MS],
  ["time.hours", HOUR_MS],
  ["time.minutes", MINUTE_MS],
  ["time.seconds", 1000],
]);

/**
 * `2 days 3 h`: the largest unit and the next.
 * @param {number} ms
 */
export function span(ms) {
  if (ms < MINUTE_MS) return t("time.seconds", { count: ms / 1000 });
  const largest = UNITS.findIndex(([, unit]) => ms >= unit);
  const [[large, largeMs], [small, smallMs]] = UNITS.slice(largest);
  const rest = Math.floor((ms % largeMs) / smallMs);
  return t(large, { count: Math.floor(ms / largeMs) }) + (rest ? ` ${t(small, { count: rest })}` : "");
}

/**
 * `2 days 3 hours`, for a length whose unit must not be misread.
 * @param {number} ms
 */
export function spanInWords(ms) {
  const parts = [];
  let rest = ms;

  for (const [unit, unitMs] of Object.entries({ day: DAY_MS, hour: HOUR_MS, minute: MINUTE_MS, second: 1000 })) {
    const whole = Math.floor(rest / unitMs);
    if (whole > 0) parts.push(whole.toLocaleString(t("language.tag"), { style: "unit", unit, unitDisplay: "long" }));
    rest %= unitMs;
  }
  return parts.join(" ") || span(ms);
}

/**
 * `in 2 days 3 h`, or `5 min ago`.
 * @param {Moment} at
 */
export function howFar(at) {
  const ms = Math.round((new Date(at).getTime() - now()) / 1000) * 1000;
  return t(ms > 0 ? "time.in" : "time.ago", { span: span(Math.abs(ms)) });
}

/**
 * A time as a field for date and time takes it.
 * @param {Maybe<Moment>} at
 */
export const toField = (at) => (at ? time(at).replace(" ", "T") : "");

/** @param {Maybe<string>} text */
export const fromField = (text) => (text ? new Date(text).toJSON() : null);
