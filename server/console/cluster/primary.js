// The primary data centre: where grabs are stored, and the dialogs that change it.

import { api } from "../base/api.js";
import { time } from "../base/time.js";
import { openDialog } from "../parts/dialog.js";
import { button, paragraph, withCommands } from "../parts/parts.js";
import { t } from "../texts/language.js";

/** @param {Cluster} cluster */
export const isWaiting = ({ primary }) => primary?.state === "waiting";

/**
 * What an operator must know about the primary, if anything.
 * @param {Cluster} cluster
 */
export const primaryProblems = (cluster) => [
  isWaiting(cluster) && t("primary.waiting"),
  cluster.primary?.alone &&
    t("primary.alone", { dc: cluster.primary.alone.dc, since: time(cluster.primary.alone.since) }),
];

/**
 * The buttons of a data centre that may lead.
 * @type {(cluster: Cluster, dc: string) => Child}
 */
export function primaryButtons(cluster, dc) {
  if (cluster.primary?.dc === dc) {
    return [
      isWaiting(cluster) && button(t("alone.button"), () => continueAlone(dc)),
      button(t("no_primary.button"), clearPrimary),
    ];
  }
  // A cluster with a witness has three.
  const hasTwoCentres = new Set(cluster.nodes.map((node) => node.dc)).size === 2;
  return hasTwoCentres && button(t("primary.button"), () => makePrimary(dc));
}

/** @param {string} dc */
const makePrimary = (dc) =>
  openDialog({
    title: t("primary.title", { dc }),
    about: [t("primary.about", { dc }), t("move.about")],
    action: t("primary.action", { dc }),
    send: () => api.setPrimary(dc),
    done: () => t("primary.done", { dc }),
  });

const clearPrimary = () =>
  openDialog({
    title: t("no_primary.title"),
    about: [t("no_primary.about")],
    action: t("no_primary.action"),
    send: () => api.setPrimary(null),
    done: () => t("no_primary.done"),
  });

/** @param {string} dc */
const continueAlone = (dc) =>
  openDialog({
    title: t("alone.title", { dc }),
    about: [paragraph(null, withCommands(t("alone.about")))],
    action: t("alone.action", { dc }),
    danger: true,
    send: api.continueAlone,
    done: () => t("alone.done", { dc }),
  });
