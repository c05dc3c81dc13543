// What surrounds every view: the way to the others, the node that answers, and what everybody has
// to know first.

import { currentToken, may } from "./base/access.js";
import { element, redraw } from "./base/dom.js";
import { linkTo } from "./base/place.js";
import { time, ZONE } from "./base/time.js";
import { adviceIfReplaced, adviceToKeepVoters, awaitsRecovery, lacksQuorum } from "./cluster/health.js";
import { badge, button, heading, link, paragraph, withCommands } from "./parts/parts.js";
import { explain } from "./parts/refusal.js";
import { askForToken, signOut } from "./parts/token.js";
import { switchLanguage, t } from "./texts/language.js";

/**
 * @typedef {object} Known
 * @property {{ value: unknown, at: number, isOld?: boolean }} [loaded] What the view shows.
 * @property {Config} [config]
 * @property {Cluster} [cluster]
 * @property {import("./base/api.js").Problem} [problem] That of the last round.
 * @property {string} [done] What was changed last.
 */

const TABS = /** @type {const} */ (["promotions", "day", "orders", "cluster", "config"]);

/** @type {(views: Record<string, View>, place: Place, known: Known) => Child} */
export const page = (views, place, known) => [
  element(
    "header",
    {},
    element("a", { class: "brand", href: linkTo("promotions") }, "qiang ", element("span", { lang: "zh" }, "抢")),
    element("nav", {}, tabs(views, place)),
    paragraph("node", nodeName(known)),
    tokenButtons(),
    button(t("language.other"), speakTheOther),
  ),
  element("div", { role: "status" }, notices(known, place)),
  element("main", { class: known.loaded?.isOld && "old" }, content(views[place.view], place, known)),
  element("footer", {}, t("frame.zone", { zone: ZONE })),
];

/** @type {(view: View, place: Place, known: Known) => Child} */
const content = (view, place, known) =>
  known.loaded ? view.show(known.loaded.value, place) : [heading(view.title(place)), whyNothing(known)];

/** The first button names the token in use, and asks for another one. */
function tokenButtons() {
  const { name, roles = [] } = currentToken() ?? {};
  const label = t("token.in_use", { name, roles: roles.join(", ") });
  return name && [button(label, () => askForToken({ again: true })), button(t("token.sign_out"), signOut)];
}

function speakTheOther() {
  switchLanguage();
  redraw();
}

/** @type {(views: Record<string, View>, place: Place) => Child} */
function tabs(views, { view }) {
  const here = TABS.find((name) => name === view) ?? "promotions";
  return TABS.filter((name) => may(views[name].needs)).map((name) =>
    element("a", { href: linkTo(name), "aria-current": name === here && "page" }, t(`${name}.title`)),
  );
}

/** @param {Known} known */
function nodeName({ cluster, problem }) {
  const node = cluster?.nodes.find(({ id }) => id === cluster.told_by);
  return node && [t("frame.node", node), " ", badge(problem?.isSilence ? "unreachable" : node.state)];
}

/** @param {Known} known */
const isCutOff = ({ cluster, problem }) => cluster && !problem?.isSilence && lacksQuorum(cluster);

/**
 * A role that may not read the cluster learns only that the node is out of it.
 * @param {Known} known
 */
function replaced({ cluster, problem }) {
  if (problem?.isSilence) return null;
  if (may("read_cluster")) return cluster && adviceIfReplaced(cluster);
  return currentToken()?.out_of_cluster && t("frame.out_of_cluster");
}

/** @param {Known} known */
const whyNothing = (known) =>
  // Of what is not there the notice has said all.
  known.problem?.status !== 404 &&
  known.problem?.code !== "forbidden" &&
  !replaced(known) &&
  paragraph("empty", t(isCutOff(known) ? "frame.needs_quorum" : known.problem ? "frame.unread" : "frame.loading"));

/** @type {(known: Known, place: Place) => Child} */
function notices(known, { view }) {
  const { config, loaded, done } = known;
  const hold = currentToken()?.expiry_hold;
  // The cluster's page says more about a stop and about a quorum, and says itself that the node was replaced.
  const isStopped = currentToken()?.default_rate_is_zero && view !== "cluster";
  const wrong = (view !== "cluster" && (replaced(known) || (isCutOff(known) && noQuorum(known)))) || trouble(known);
  const toConfig = may("read_cluster") && [" ", link(t("config.title"), "config")];
  const age = loaded?.isOld && paragraph(null, t("frame.old", { time: time(loaded.at) }));
  return [
    currentToken()?.awaits_take_over && paragraph("notice trouble", withCommands(t("frame.awaits_take_over"))),
    isStopped && paragraph("notice trouble", t("health.rate_is_zero"), toConfig),
    config?.degraded && paragraph("notice warning", t("frame.lowered", config), toConfig),
    hold && paragraph("notice warning", t(`held.${hold.reason}`, { time: time(hold.until) })),
    wrong && element("div", { class: "notice trouble" }, wrong, age),
    done && paragraph("notice done", done),
  ];
}

/** @param {Known} known */
const noQuorum = ({ cluster }) => [
  element("strong", {}, t("quorum.lost")),
  paragraph(
    null,
    withCommands(cluster ? shortAdvice(cluster) : t("quorum.in_short")),
    " ",
    link(t("quorum.what_to_do"), "cluster"),
  ),
];

/** @param {Cluster} cluster */
function shortAdvice(cluster) {
  if (awaitsRecovery(cluster)) return t("quorum.recovering");

  const advice = adviceToKeepVoters(cluster);
  if (advice.length === 0) return t("quorum.in_short");

  // While the election waits for a voter, the other nodes must not simply be started.
  const down = cluster.nodes.filter(({ voter, state }) => voter && state === "unreachable").map(({ id }) => id);
  if (down.length > 0 && !cluster.awaited_voter) advice.push(t("quorum.bring_back", { nodes: down.join(", ") }));
  return advice.join(" ");
}

/** @param {Known} known */
const trouble = ({ problem, cluster }) =>
  problem && [
    explain(problem),
    problem.isSilence && cluster && otherNodes(cluster),
    problem.isAboutToken && button(t("token.enter"), () => askForToken({ again: true })),
  ];

/**
 * Consoles of the other nodes, if this one was opened at an address by which nodes know each other.
 * @param {Cluster} cluster
 */
function otherNodes({ nodes }) {
  const others = nodes.map((node) => node.http_address).filter((address) => address !== location.host);
  if (others.length === 0 || others.length === nodes.length) return null;
  const links = others.map((address) => [
    " ",
    element("a", { href: `${location.protocol}//${address}/console${location.hash}` }, address),
  ]);
  return paragraph(null, t("frame.other_nodes"), links);
}
