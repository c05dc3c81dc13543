// The cluster: its nodes by data centre, which of them leads, and what can safely be changed from
// a page.

import { may } from "../base/access.js";
import { api } from "../base/api.js";
import { element } from "../base/dom.js";
import { count, sum } from "../base/format.js";
import { openDialog } from "../parts/dialog.js";
import { badge, button, heading, numbers, paragraph, small, subheading, table, withCommands } from "../parts/parts.js";
import { t } from "../texts/language.js";
import { loadSamples, nodeCharts } from "./charts.js";
import { checkTable, refreshChecks } from "./checks.js";
import { changes, groupNames, groupsOf, health, isAway, lacksQuorum, WITNESS_DC } from "./health.js";
import { primaryButtons } from "./primary.js";

export const needs = "read_cluster";

export const title = () => t("cluster.title");

/**
 * @param {Place} _place
 * @param {AbortSignal} signal
 */
export async function load(_place, signal) {
  void refreshChecks();
  const why = api.ready(signal).then(
    () => null,
    (problem) => String(problem.message),
  );
  const [cluster, config, { moves }, unready, samples] = await Promise.all([
    api.cluster({}, signal),
    api.config(signal),
    api.moves(signal),
    why,
    may("read_metrics") && loadSamples(signal),
  ]);
  return { cluster, config, moves, unready, samples };
}

/** @param {Loaded<typeof load>} loaded */
export const show = ({ cluster, config, moves, unready, samples }) => [
  heading(title(), mayChange(cluster) && button(t("rebalance.button"), () => rebalance(moves))),
  health(cluster, config, unready),
  changes(cluster),
  [...new Set(cluster.nodes.map(({ dc }) => dc))].sort().map((dc) => dataCentre(cluster, dc)),
  checkTable(),
  samples && nodeCharts(samples, cluster),
  subheading(t("groups.title")),
  groupTable(groupsOf(cluster)),
  paragraph("note", withCommands(t("cluster.command_line"))),
];

/** @param {Cluster} cluster */
const mayChange = (cluster) => may("administer") && cluster.meta.has_quorum;

/** @type {(cluster: Cluster, dc: string) => Node} */
function dataCentre(cluster, dc) {
  const nodes = cluster.nodes.filter((node) => node.dc === dc);
  const name = t("cluster.dc", { dc });
  const isPreferred = dc === cluster.preferred_dc;
  const canChange = mayChange(cluster);
  const canLead = canChange && dc !== WITNESS_DC && !nodes.every(isAway);
  const canMove = !isPreferred || canReplaceLeader(cluster, nodes);
  const roles = [dc === cluster.primary?.dc && t("cluster.primary"), isPreferred && t("cluster.preferred")];

  const columns = [
    t("node.node"),
    t("word.state"),
    t("node.duty"),
    numbers(t("node.lag")),
    numbers(t("node.disk_free")),
    t("word.version"),
    numbers(""),
  ];
  const rows = nodes.map((node) => ({
    key: node.id,
    cells: [
      [t("node.numbered", node), small(`${node.name} · ${node.http_address}`)],
      badge(node.state),
      [
        t(`raft.${roleOf(node, cluster)}`),
        (node.duty === "drained" || node.duty === "leaving") && small(t(`duty.${node.duty}`)),
      ],
      count(node.lag),
      gibibytes(node.disk_free_bytes),
      node.version ?? "–",
      canChange && [
        node.duty === "serves" && button(t("drain.button"), () => drain(node, "drain")),
        node.duty === "drained" && button(t("undrain.button"), () => drain(node, "undrain")),
      ],
    ],
  }));

  return element(
    "section",
    { class: "centre" },
    subheading(
      [name, " ", roles.some(Boolean) && small(roles.filter(Boolean).join(" · "))],
      canLead && [canMove && button(t("move.button"), () => moveLeaders(dc)), primaryButtons(cluster, dc)],
    ),
    table(name, columns, rows),
  );
}

/**
 * Whether the planned leader is down, none of these nodes leads in its place, and one of them could.
 * @param {Cluster} cluster
 * @param {ClusterNode[]} nodes
 */
function canReplaceLeader(cluster, nodes) {
  const [sales] = cluster.shards;
  const isPlannedDown = cluster.nodes.some((node) => node.id === sales?.planned_leader && isAway(node));
  const leadsHere = nodes.some(({ id }) => id === sales?.leader);
  return isPlannedDown && !leadsHere && nodes.some((node) => node.voter && node.duty === "serves" && !isAway(node));
}

/**
 * All shards share one log, so a cluster has one leader.
 * @param {ClusterNode} node
 * @param {Cluster} cluster
 */
function roleOf({ id, voter }, cluster) {
  if (!lacksQuorum(cluster) && cluster.shards[0]?.leader === id) return "leader";
  return voter ? "follower" : "learner";
}

/** @param {Maybe<number>} bytes */
const gibibytes = (bytes) => (typeof bytes === "number" ? `${(bytes / 2 ** 30).toFixed(1)} GiB` : "–");

/** @param {Group} group */
const stateOf = ({ stopped, has_quorum, deciding }) =>
  stopped ? "faulted" : !has_quorum ? "no_quorum" : deciding ? "serves" : "starting";

/**
 * A row for shards that are led together and in the same state: all, unless something is wrong.
 * @param {Group[]} groups
 */
function groupTable(groups) {
  const alike = Map.groupBy(groups, (group) => `${group.log} ${group.leader} ${stateOf(group)}`);
  const rows = [...alike].map(([key, groups]) => {
    const [first] = groups;
    // Whoever led last leads nothing without a quorum.
    const leader = first.has_quorum ? t("node.numbered", { id: first.leader }) : t("word.none");
    const figures = [first.term, first.last_index, first.lag, sum(groups.map(({ orders }) => orders))].map(count);
    return { key, cells: [groupNames(groups), badge(stateOf(first)), leader, ...figures, first.voters.join(", ")] };
  });
  const figures = [t("groups.term"), t("groups.entries"), t("node.lag"), t("orders.title")].map(numbers);
  const columns = [t("groups.group"), t("word.state"), t("groups.leader"), ...figures, t("groups.voters")];
  return table(t("groups.title"), columns, rows);
}

/** @param {string} dc */
const moveLeaders = (dc) =>
  openDialog({
    title: t("move.title", { dc }),
    about: [t("move.about")],
    action: t("move.action", { dc }),
    send: () => api.preferDataCentre(dc),
    done: () => t("move.done", { dc }),
  });

/** @type {(node: ClusterNode, deed: "drain" | "undrain") => Node} */
const drain = (node, deed) =>
  openDialog({
    title: t(`${deed}.title`, node),
    about: [t(`${deed}.about`, node)],
    action: t(`${deed}.button`),
    send: () => api.drainNode(node.id, deed === "drain"),
    done: () => t(`${deed}.done`, node),
  });

/** @param {Schemas["Moves"]["moves"]} moves */
function rebalance(moves) {
  const alike = Map.groupBy(moves, ({ add, remove, lead }) => JSON.stringify([add, remove, lead]));
  const rows = [...alike.values()].map((moves) => {
    const [{ add, remove, lead }] = moves;
    const names = groupNames(moves.map(({ group }) => (group === "meta" ? {} : { shard: Number(group) })));
    const leader = lead ? `${lead.from ?? "–"} → ${lead.to}` : "–";
    return { cells: [names, add.join(", ") || "–", remove.join(", ") || "–", leader] };
  });
  const columns = [t("groups.group"), t("rebalance.to"), t("rebalance.from"), t("groups.leader")];
  openDialog({
    title: t("rebalance.title"),
    about: rows.length ? [t("rebalance.about"), table(t("rebalance.about"), columns, rows)] : [t("rebalance.nothing")],
    action: rows.length > 0 && t("rebalance.button"),
    send: api.rebalance,
    done: () => t("rebalance.done"),
  });
}
