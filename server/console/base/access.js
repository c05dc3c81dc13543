// What the tab's token may do, as the node reports it. The node enforces this; the page only leaves
// out what would be refused.

import { api, Problem } from "./api.js";

/** @type {Schemas["Token"] | undefined} */
let token;

/** @param {Permission} permission */
export const may = (permission) => Boolean(token?.permissions.includes(permission));

export const currentToken = () => token;

export const knowsPermissions = () => Boolean(token);

export function forgetPermissions() {
  token = undefined;
}

/** @param {AbortSignal} signal */
export async function readPermissions(signal) {
  try {
    token = await api.token(signal);
  } catch (thrown) {
    if (Problem.of(thrown).status === 401) forgetPermissions();
    throw thrown;
  }
}
