// What is wrong with the cluster, what to do about it, and what is being changed.
//
// Invariant: nothing is said to be under way that cannot go on. The cluster's document keeps its
// plans for a node that is dead.

import { element } from "../base/dom.js";
import { list, paragraph, small, stateName, strong, subheading, withCommands } from "../parts/parts.js";
import { stopsSales } from "../parts/rate.js";
import { t } from "../texts/language.js";
import { checkSummary } from "./checks.js";
import { isWaiting, primaryProblems } from "./primary.js";

/** The place of a node that votes and leads nothing. */
export const WITNESS_DC = "witness";

/** States of nodes that take no part. */
const AWAY = ["unreachable", "outdated", "faulted", "fenced", "diverged", "removed"];

/** @param {ClusterNode} node */
export const isAway = ({ state }) => AWAY.includes(state);

/** @param {Cluster} cluster */
export const lacksQuorum = ({ shards }) => shards.some(({ has_quorum }) => has_quorum === false);

/**
 * The faulted and stalled voters while there is no quorum. The others may wait for their orders, and
 * would continue without them if they were stopped. `ClusterView::may_have_only_copy` is the same rule.
 * @param {Cluster} cluster
 */
function votersToKeep(cluster) {
  if (!lacksQuorum(cluster)) return [];

  const members = cluster.nodes.filter(({ state }) => !["fenced", "removed"].includes(state));
  const voters = members.filter(({ id, voter }) => voter || cluster.meta.planned_voters.includes(id));
  return voters.filter(({ state, disk_stalled }) => state === "faulted" || disk_stalled);
}

/**
 * Says to keep those voters, and the one that the election waits for. A diverged voter has its own advice.
 * @param {Cluster} cluster
 */
export function adviceToKeepVoters(cluster) {
  const { awaited_voter } = cluster;
  const others = votersToKeep(cluster).filter(({ id, diverged }) => id !== awaited_voter && !diverged);
  const advice = others.map(({ id }) => t("health.keep_voter", { id }));

  // While the election waits for a voter, the other nodes must not simply be started.
  if (awaited_voter) return [t("health.awaited_voter", { id: awaited_voter }), ...advice];
  if (advice.length === 0 || cluster.nodes.length === 1) return advice;
  return [...advice, t("health.ask_voters", { server: cluster.url?.replace(/[^/]+$/, "ADDRESS") })];
}

/**
 * Whether the node has joined a recovery, but has not learned its result yet. It then still lists the
 * abandoned nodes, which must not be started.
 * @param {Cluster} cluster
 */
export const awaitsRecovery = ({ replacement, generation }) => Boolean(replacement) && !generation;

/**
 * What to do on a node that its cluster has left behind. Such a node has no quorum, although the cluster may sell.
 * @type {(cluster: Cluster) => Child}
 */
export function adviceIfReplaced(cluster) {
  const reason = cluster.nodes.find(({ id }) => id === cluster.told_by)?.fenced;
  if (!reason || awaitsRecovery(cluster)) return null;

  // A take-over would stop the cluster that continues, so only `qiang status` offers it.
  const cause = reason.replace(/ To sell here instead, .*/, "");
  const remedy = t("health.replaced_remedy", { server: cluster.url });
  return [strong(t("health.replaced")), paragraph(null, withCommands(remedy)), small(withCommands(cause))];
}

/** @param {Cluster} cluster */
export const groupsOf = ({ shards, meta }) => [...shards, meta];

/**
 * `shards 0–7, 9 and meta`.
 * @param {{ shard?: number }[]} groups
 */
export function groupNames(groups) {
  const numbers = groups.flatMap(({ shard }) => shard ?? []);
  const starts = numbers.filter((shard) => !numbers.includes(shard - 1));
  const ends = numbers.filter((shard) => !numbers.includes(shard + 1));
  const runs = starts.map((start, at) => (start === ends[at] ? `${start}` : `${start}–${ends[at]}`)).join(", ");
  if (!runs) return t("groups.meta");
  return t(numbers.length < groups.length ? "groups.shards_and_meta" : "groups.shards", { runs });
}

/** @type {(cluster: Cluster, config: Config, unready: string | null) => Child} */
export function health(cluster, config, unready) {
  const replaced = adviceIfReplaced(cluster);
  if (replaced) return element("div", { class: "notice trouble" }, replaced);

  const { nodes, second_life, disk_full, not_selling, differing_replicas, awaited_voter } = cluster;
  const idle = groupsOf(cluster).filter((group) => !group.has_quorum || group.stopped);
  const unwell = nodes.filter(({ state }) => !["ready", "draining", "removed"].includes(state));
  const alike = Map.groupBy(unwell, ({ state, fault, fenced, diverged, disk_stalled }) =>
    [stateName(state), fault, fenced, diverged, disk_stalled && t("health.disk_stalled")].filter(Boolean).join(": "),
  );
  const full = nodes.filter(({ memory_full }) => memory_full);

  const wrong = [
    stopsSales(config) && t("health.rate_remedy"),
    second_life && t("health.second_life", second_life),
    differing_replicas && t("health.replicas_differ", { sides: sideNames(differing_replicas.sides) }),
    ...adviceToKeepVoters(cluster),
    ...primaryProblems(cluster),
    idle.length > 0 && t("health.idle", { groups: groupNames(idle) }),
    ...new Set(idle.map(({ stopped }) => stopped)),
    ...[...alike].map(([state, nodes]) => t("health.nodes", { nodes: ids(nodes), state })),
    ...full.map(({ id }) => t("health.memory_full", { id })),
    disk_full && t("health.disks_full"),
    ...nodes.map((node) => node.disk_full && t("health.disk_full", { id: node.id })),
    ...nodes.map(wrongClock),
    idle.length === 0 && hasNoneToSpare(cluster) && t("health.none_to_spare"),
    idle.length === 0 && unready && t("health.unready", { reason: unready }),
  ].flatMap((text) => text || []);
  if (wrong.length === 0) return checkSummary();

  const isFenced = nodes.some(({ id, fenced }) => id === cluster.told_by && fenced);
  const isClosed = isFenced || Boolean(cluster.replacement?.awaits_take_over);
  const isRefusing = isClosed || Boolean(not_selling) || full.length > 0 || disk_full || isWaiting(cluster);
  const sells = !isRefusing && !stopsSales(config) && idle.every(({ shard }) => shard === undefined);
  const selling = stopsSales(config) ? t("health.rate_is_zero") : sells && t("health.sells");
  const first = lacksQuorum(cluster) ? t("quorum.lost") : selling;

  return [
    element("div", { class: `notice ${sells ? "warning" : "trouble"}` }, strong(first), list(wrong.map(withCommands))),
    lacksQuorum(cluster) && !second_life && !awaited_voter && wayBack(cluster),
  ];
}

/** How far a clock may be off, in milliseconds, as nodes have it. */
const CLOCK_TOLERANCE_MS = 500;

/** @param {ClusterNode} node */
function wrongClock({ id, clock_offset_ms: ms }) {
  if (!ms || Math.abs(ms) <= CLOCK_TOLERANCE_MS) return false;
  return t(ms > 0 ? "health.clock_ahead" : "health.clock_behind", { id, seconds: (Math.abs(ms) / 1000).toFixed(1) });
}

/**
 * As after a recovery, which leaves two. Of a node that is alone nobody expects more.
 * @param {Cluster} cluster
 */
function hasNoneToSpare({ nodes }) {
  const voters = nodes.filter(({ voter }) => voter);
  const current = voters.filter((node) => !isAway(node) && node.state !== "catching_up");
  return voters.length > 1 && (current.length - 1) * 2 <= voters.length;
}

/** @param {number[][]} sides */
const sideNames = (sides) => sides.map((nodes) => `[${nodes.join(", ")}]`).join(" / ");

/** @param {ClusterNode[]} nodes */
const ids = (nodes) => nodes.map(({ id }) => id).join(", ");

/**
 * The steps to a quorum. Recovery is spelt out only where the other data centre is silent and
 * nobody else: a node that hears none may itself be the one that is cut off.
 * @param {Cluster} cluster
 */
function wayBack(cluster) {
  if (awaitsRecovery(cluster))
    return [subheading(t("quorum.what_to_do")), list([withCommands(t("quorum.recovering"))], "panel")];

  const { nodes, told_by, primary } = cluster;
  const own = nodes.find(({ id }) => id === told_by);
  const voters = nodes.filter(({ voter }) => voter);
  const away = voters.filter(isAway);
  // During a recovery, a node may briefly know no voters.
  if (voters.length === 0) return null;
  // A majority is there, and elects a leader by itself.
  if (!own || isAway(own) || away.length * 2 < voters.length) return null;
  const kept = votersToKeep(cluster);
  const missing = away.filter((node) => !kept.includes(node));
  if (missing.length === 0) return null;

  const others = voters.filter(({ dc }) => dc !== own.dc && dc !== WITNESS_DC);
  const isCentreLost =
    own.dc !== WITNESS_DC && others.length === away.length && others.every(({ state }) => state === "unreachable");
  const needsForce = Boolean(primary?.dc) && primary?.dc !== own.dc;
  const force = needsForce ? " --force" : "";
  /** @param {string} words */
  const command = (words) => element("pre", {}, `qiang raft ${words} --server ${cluster.url}`);
  const recover = command(`recover --dc ${own.dc}${force}`);
  const steps = [
    t("quorum.bring_back", { nodes: ids(missing) }),
    isCentreLost ? [t("quorum.recover", { dc: others[0].dc }), recover] : withCommands(t("quorum.recover_with_care")),
    ...(needsForce ? [[t("quorum.primary_lost", { dc: primary?.dc }), command("take-over")]] : []),
  ];
  return [subheading(t("quorum.what_to_do")), list(steps, "panel")];
}

/**
 * What the cluster's document asks for and the nodes have not brought about yet.
 * @param {Cluster} cluster
 */
export function changes(cluster) {
  const away = cluster.nodes.filter(isAway).map(({ id }) => id);
  // Beside a primary, a learner is part of the layout and not a change in progress.
  const settled = cluster.primary ? cluster.nodes.filter(({ duty }) => duty === "serves").map(({ id }) => id) : [];
  const led = groupsOf(cluster).filter(({ has_quorum }) => has_quorum);
  const all = led.flatMap((group) => changesOf(group, away, settled).map((text) => ({ shard: group.shard, text })));
  const told = [...Map.groupBy(all, ({ text }) => text)].map(([text, groups]) =>
    t("word.named", { name: groupNames(groups), text }),
  );
  for (const node of cluster.nodes) if (node.duty === "leaving") told.push(t("plan.removed", node));
  return told.length > 0 && [subheading(t("plan.title")), list(told, "panel")];
}

/** @type {(group: Group, away: number[], settled: number[]) => string[]} */
function changesOf({ leader, planned_leader: planned, voters, planned_voters, learners }, away, settled) {
  const coming = planned_voters.filter((id) => !voters.includes(id));
  const told = [
    ...coming.map((id) => t(away.includes(id) ? "plan.replica_waits" : "plan.replica_comes", { id })),
    ...voters.filter((id) => !planned_voters.includes(id)).map((id) => t("plan.replica_leaves", { id })),
    ...learners.filter((id) => !away.includes(id) && !settled.includes(id)).map((id) => t("plan.listens", { id })),
  ];
  if (!planned || planned === leader) return told;
  return [t(away.includes(planned) ? "plan.stands_in" : "plan.leadership_goes", { leader, planned }), ...told];
}
