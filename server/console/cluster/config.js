// The cluster's configuration: one document, changed by compare-and-set, with its history.

import { currentToken, may } from "../base/access.js";
import { api } from "../base/api.js";
import { element, valuesOf } from "../base/dom.js";
import { count, namesIn } from "../base/format.js";
import { DAY_MS, fromField, HOUR_MS, now, span, spanInWords, time } from "../base/time.js";
import { openDialog } from "../parts/dialog.js";
import { timeField } from "../parts/fields.js";
import { button, facts, heading, moment, numbers, paragraph, strong, subheading, table } from "../parts/parts.js";
import { rateFields, rateOf, rateText, stopsSales } from "../parts/rate.js";
import { objection } from "../parts/refusal.js";
import { loadAudit } from "../promotions/audit.js";
import { t, textIfKnown } from "../texts/language.js";

/** @typedef {Omit<Config, "version">} Settings */

export const needs = "read_cluster";

export const title = () => t("config.title");

/**
 * @param {Place} _place
 * @param {AbortSignal} signal
 */
export async function load(_place, signal) {
  const [config, { versions }] = await Promise.all([api.config(signal), api.configHistory(signal)]);
  const filter = { action: "config", limit: versions.length };
  const audit = may("read_audit") && (await loadAudit(filter, config.version, {}, signal));
  return { config, versions, audit };
}

/** @param {Loaded<typeof load>} loaded */
export function show({ config, versions, audit }) {
  const authors = audit && new Map(audit.entries.map(({ version, by }) => [version, by ?? t("audit.no_token")]));
  const columns = [t("word.version"), t("config.since"), ...(authors ? [t("audit.by")] : []), t("config.changed")];
  const rows = versions.map((past, at) => ({
    key: past.version,
    cells: [
      t("config.version", past),
      past.at ? moment(past.at) : t("config.from_the_beginning"),
      ...(authors ? [authors.get(past.version) ?? "–"] : []),
      versions[at + 1] && changes(versions[at + 1], past),
      past.version === config.version
        ? t("config.in_force")
        : may("administer") && button(t("rollback.button"), () => rollback(config, past)),
    ],
  }));

  const deed = config.degraded ? "restore" : "lower";
  return [
    heading(
      title(),
      may("administer") && [
        isHeld(config) && button(t("release.button"), () => release(config)),
        button(t("hold.button"), () => hold(config)),
        button(t(`${deed}.button`), () => lower(config, deed)),
        button(t("word.change"), () => change(config), "main"),
      ],
    ),
    paragraph("lead", inForce(config)),
    facts(members(isHeld(config) ? config : withoutHold(config))),
    subheading(t("config.history")),
    table(t("config.history"), [...columns, numbers("")], rows),
  ];
}

/**
 * The document as people read it, also members that only a newer node knows.
 * @type {(config: Config) => [string, string][]}
 */
const members = ({ version, at, rate, ...others }) =>
  Object.entries({ ...others, rate: rate ? rateText(rate) : t("word.no_limit") }).map(([name, value]) => [
    textIfKnown(`setting.${name}`) ?? name,
    valueText(name, value),
  ]);

/** @type {(name: string, value: unknown) => string} */
function valueText(name, value) {
  if (Array.isArray(value)) return value.join(", ") || t("word.none");
  if (typeof value === "boolean") return t(value ? "word.yes" : "word.no");
  if (typeof value === "number") return /_ms(_max)?$/.test(name) ? span(value) : count(value);
  return name.endsWith("_until") ? time(String(value)) : String(value);
}

/** @type {(before: Config, after: Config) => Child} */
function changes(before, after) {
  const was = new Map(members(before));
  // A version without a hold omits that field.
  const gone = new Map([...was.keys()].map((name) => [name, "–"]));
  return [...new Map([...gone, ...members(after)])]
    .filter(([name, value]) => value !== was.get(name))
    .map(([name, value]) => element("div", {}, t("word.named", { name, text: `${was.get(name) ?? "–"} → ${value}` })));
}

/** @param {Config} config */
const inForce = (config) => t("config.done", config);

/**
 * The warnings about a change that stops sales or deletes data. Every node applies it within a second.
 * @type {(before: Config, after: Settings) => string[]}
 */
function questions(before, after) {
  /** @param {Settings} settings */
  const paceOf = ({ rate }) => (rate ? rate.attempts / rate.window_ms : Infinity);
  /** @type {(name: "order_retention_ms" | "flow_retention_ms") => string | false} */
  const shortened = (name) =>
    after[name] < before[name] &&
    t(`question.${name}`, { from: spanInWords(before[name]), to: spanInWords(after[name]) });

  const lowerRate = after.rate && paceOf(after) < paceOf(before) && rateText(after.rate);
  const [from, to] = [before.grab_concurrency, after.grab_concurrency];
  const shedsMore = after.degraded && (!before.degraded || after.degraded_percent < before.degraded_percent);
  const removed = before.channels.filter((name) => !after.channels.includes(name));

  return [
    to < from && t("question.concurrency", { from, to }),
    shedsMore && t("lower.about", after),
    lowerRate &&
      (stopsSales(after) ? t("question.default_rate_zero") : t("question.default_rate", { rate: lowerRate })),
    removed.length > 0 && t("question.channels_removed", { names: removed.join(", ") }),
    shortened("order_retention_ms"),
    shortened("flow_retention_ms"),
  ].flatMap((text) => text || []);
}

/**
 * The switch for a bad night.
 * @type {(config: Config, deed: "lower" | "restore") => Node}
 */
const lower = (config, deed) =>
  openDialog({
    title: t(`${deed}.title`),
    about: [t(`${deed}.about`, config)],
    action: t(`${deed}.button`),
    danger: deed === "lower",
    send: () => api.putConfig({ ...config, degraded: deed === "lower" }),
    done: inForce,
  });

/** @param {Config} config */
const isHeld = ({ expiry_held_until: until }) => until !== undefined && Date.parse(until) > now();

/**
 * The switch for a failure of the payment provider.
 * @param {Config} config
 */
const hold = (config) =>
  openDialog({
    title: t("hold.title"),
    about: [t("hold.about")],
    fields: [
      timeField(
        "expiry_held_until",
        t("setting.expiry_held_until"),
        isHeld(config) ? config.expiry_held_until : now() + HOUR_MS / 2,
      ),
    ],
    action: t("hold.button"),
    doubts: (values) => {
      if (fromField(values.expiry_held_until) === config.expiry_held_until) throw objection(t("change.nothing"));
      return [];
    },
    send: (values) => api.putConfig({ ...config, expiry_held_until: fromField(values.expiry_held_until) }),
    done: inForce,
  });

/** Expiry has two other holds, which an operator cannot end here. */
function aboutReleasing() {
  const { awaits_take_over, expiry_hold } = currentToken() ?? {};
  if (awaits_take_over) return t("release.awaits_take_over");

  const until = expiry_hold?.outage_until;
  return until ? t("release.outage", { time: time(until) }) : t("release.about");
}

/** @param {Config} config */
function release(config) {
  openDialog({
    title: t("release.title"),
    about: [aboutReleasing()],
    action: t("release.button"),
    danger: true,
    send: () => api.putConfig({ ...config, expiry_held_until: null }),
    done: inForce,
  });
}

const WHOLE = /** @type {const} */ ({ number: "whole", min: 1, required: true });
const DECIMAL = /** @type {const} */ ({ number: "decimal", required: true });

/** @param {Config} config */
function change(config) {
  const dialog = openDialog({
    title: t("config.change"),
    about: [t("config.replaces", config)],
    fields: [
      { name: "grab_concurrency", label: t("setting.grab_concurrency"), value: config.grab_concurrency, ...WHOLE },
      {
        name: "degraded_percent",
        label: t("setting.degraded_percent"),
        value: config.degraded_percent,
        max: 100,
        ...WHOLE,
      },
      { legend: t("setting.rate"), fields: rateFields(config.rate, t("hint.no_limit")) },
      {
        name: "channels",
        label: t("setting.channels"),
        value: config.channels.join(", "),
        placeholder: t("hint.commas"),
      },
      {
        name: "outage_hold_ms_max",
        label: t("config.outage_hold_seconds"),
        value: config.outage_hold_ms_max / 1000,
        ...DECIMAL,
      },
      {
        name: "order_retention_ms",
        label: t("config.order_days"),
        value: config.order_retention_ms / DAY_MS,
        ...DECIMAL,
      },
      { name: "flow_retention_ms", label: t("config.flow_days"), value: config.flow_retention_ms / DAY_MS, ...DECIMAL },
    ],
    action: t("config.action"),
    doubts: (values) => {
      const settings = settingsOf(values);
      if (JSON.stringify(settings) === before) throw objection(t("change.nothing"));
      return questions(config, { ...config, ...settings });
    },
    send: (values) => api.putConfig({ ...config, ...settingsOf(values) }),
    done: inForce,
  });
  const before = JSON.stringify(settingsOf(valuesOf(dialog.querySelector("form"))));
}

/**
 * The node keeps a setting that is omitted, so an empty field is sent as its default.
 * @param {Values} values
 */
const settingsOf = (values) => ({
  grab_concurrency: Number(values.grab_concurrency),
  degraded_percent: Number(values.degraded_percent),
  rate: rateOf(values),
  channels: namesIn(values.channels),
  outage_hold_ms_max: Math.round(Number(values.outage_hold_ms_max) * 1000),
  order_retention_ms: Math.round(Number(values.order_retention_ms) * DAY_MS),
  flow_retention_ms: Math.round(Number(values.flow_retention_ms) * DAY_MS),
});

/** @type {(config: Config) => Config} */
const withoutHold = ({ expiry_held_until, ...others }) => others;

/**
 * What a rollback restores. It keeps the hold.
 * @param {Config} config
 */
const restoredOf = ({ version, at, expiry_held_until, ...others }) => JSON.stringify(others);

/** @type {(present: Config, past: Config) => void} */
function rollback(present, past) {
  const differs = restoredOf(present) !== restoredOf(past);

  openDialog({
    title: t("rollback.title", past),
    about: [
      differs ? t("rollback.about", present) : t("rollback.nothing"),
      changes(withoutHold(present), withoutHold(past)),
      isHeld(present) && strong(t("rollback.keeps_hold", { time: time(present.expiry_held_until) })),
    ],
    action: differs && t("rollback.button"),
    danger: true,
    doubts: () => questions(present, past),
    send: () => api.rollbackConfig({ version: past.version, expected_version: present.version }),
    done: inForce,
  });
}
