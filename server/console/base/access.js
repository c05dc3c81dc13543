// What the tab's token may do, as the node reports it. The node enforces this; the page only leaves
// out what would be refused.

import { api, Problem } from "./api.js";

/** @type {Schemas["Token"] | undefined} */
let token;

/** An older node has no route that describes a token. The page then offers everything. */
let isOlderNode = false;

/** @param {Permission} permission */
export const may = (permission) => isOlderNode || Boolean(token?.permissions.includes(permission));

export const currentToken = () => token;

export const knowsPermissions = () => isOlderNode || Boolean(token);

export function forgetPermissions() {
  token = undefined;
  isOlderNode = false;
}

/** @param {AbortSignal} signal */
export async function readPermissions(signal) {
  try {
    token = await api.token(signal);
    isOlderNode = false;
  } catch (thrown) {
    const { status } = Problem.of(thrown);
    if (status === 401) forgetPermissions();
    if (status !== 404) throw thrown;
    isOlderNode = true;
  }
}
