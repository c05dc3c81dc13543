// Which view the address names, and keeping it fresh while somebody looks.
//
// Invariant: one round of requests at a time, and what is on the screen stays until something newer
// has come.

import { knowsPermissions, may, readPermissions } from "./base/access.js";
import { api, hasToken, Problem } from "./base/api.js";
import { element, resetSearch, show } from "./base/dom.js";
import { forgetAccounts, hideAccountInAddress, placeOf, withoutPaging } from "./base/place.js";
import { now } from "./base/time.js";
import * as config from "./cluster/config.js";
import { lacksQuorum } from "./cluster/health.js";
import * as cluster from "./cluster/view.js";
import { page } from "./frame.js";
import * as orders from "./orders/view.js";
import { closeDialogs } from "./parts/dialog.js";
import { askForToken } from "./parts/token.js";
import * as day from "./promotions/day.js";
import * as promotions from "./promotions/list.js";
import * as promotion from "./promotions/one.js";
import * as sheet from "./promotions/sheet.js";
import { t } from "./texts/language.js";

/** @type {Record<string, View>} */
const VIEWS = { promotions, promotion, sheet, day, orders, cluster, config };

/** The pause between two rounds, in milliseconds: a sale that begins is seen within a second. */
const PAUSE_MS = 1000;

/** After a long round the pause is this many times as long: no page keeps a node busy. */
const PAUSE_RATIO = 2;

/** How long the page says that something was done, in milliseconds. */
const DONE_SHOWN_MS = 6000;

document.getElementById("not-started")?.remove();
const root = document.body.appendChild(element("div", { class: "page" }));

/** @type {import("./frame.js").Known} */
const known = {};

let place = placeOf("");
let reading = new AbortController();
let nextRound = 0;

async function refresh() {
  clearTimeout(nextRound);
  reading.abort();
  if (document.hidden) return;

  reading = new AbortController();
  const { signal } = reading;
  const began = performance.now();
  // A follower does not know that its leader has lost the quorum: in doubt all nodes are asked.
  const isInDoubt = known.problem || place.view === "cluster" || (known.cluster && lacksQuorum(known.cluster));

  const permissions = readPermissions(signal);
  // The permissions decide what else is requested, so the first round waits for them.
  if (!knowsPermissions()) await Promise.allSettled([permissions]);
  if (signal.aborted) return;

  const { load, needs } = VIEWS[place.view];
  if (!may(needs)) known.loaded = undefined;
  if (!may("read_cluster")) known.config = known.cluster = undefined;

  // The frame does not wait for the view: without a quorum that is refused only after seconds.
  const [view, ...frame] = await Promise.allSettled([
    may(needs) ? load(place, signal) : permissions.then(() => Promise.reject(new Problem({ code: "forbidden" }))),
    permissions,
    may("read_cluster") && api.config(signal).then((config) => Object.assign(known, { config })),
    may("read_cluster") &&
      api.cluster({ local: !isInDoubt }, signal).then((cluster) => Object.assign(known, { cluster })),
  ]);
  if (signal.aborted) return;

  if (view.status === "fulfilled") known.loaded = { value: view.value, at: now() };
  else if (known.loaded) known.loaded.isOld = true;
  // A view may have nothing to ask for: then the others tell whether the node answers.
  const failed = [view, ...frame].find((asked) => asked.status === "rejected");
  known.problem = failed && Problem.of(failed.reason);
  if (known.problem?.status === 401) lock();

  // A round that failed has waited, not worked, and the end of an outage is to be seen soon.
  const workedMs = failed ? 0 : performance.now() - began;
  nextRound = setTimeout(refresh, Math.max(PAUSE_MS, workedMs * PAUSE_RATIO));
  draw();
}

/** Without a valid token, nothing that an earlier one has read stays on the screen or in the tab. */
function lock() {
  // Before the first sign-in, the only account is that of the link which has opened the tab.
  if (hasToken()) {
    forgetAccounts();
    place = { ...placeOf(location.hash), view: place.view };
  }

  known.done = known.loaded = undefined;
  closeDialogs();
  askForToken();
}

function draw() {
  const view = VIEWS[place.view];
  document.title = `${view.title(place)} · qiang`;
  document.documentElement.lang = t("language.tag");
  show(root, page(VIEWS, place, known));
}

/** Another view begins anew; another page or filter of the same one replaces what is there. */
function move() {
  const before = place;
  hideAccountInAddress();
  place = placeOf(location.hash);
  if (!Object.hasOwn(VIEWS, place.view)) place.view = "promotions";

  if (withoutPaging(before) !== withoutPaging(place)) closeDialogs();

  const isOtherView = before.view !== place.view || before.id !== place.id;
  if (isOtherView) known.loaded = known.problem = undefined;
  draw();
  resetSearch();
  // A screen reader then announces the new page.
  if (isOtherView && before.view) document.querySelector("h1")?.focus();

  refresh();
}

addEventListener("hashchange", move);
addEventListener("redraw", draw);
document.addEventListener("visibilitychange", refresh);
addEventListener("token", () => askForToken({ again: true }));
addEventListener("done", ({ detail }) => {
  known.done = detail;
  setTimeout(() => {
    if (known.done === detail) known.done = undefined;
  }, DONE_SHOWN_MS);
  refresh();
});
// Countdowns go on while a node is silent.
setInterval(() => document.hidden || draw(), PAUSE_MS);
move();
