// Sets the FENCEPOST_ environment variables for the test fixture in testing.ts. While test servers run, the environment
// names the newest one. When the last has stopped, the variables are restored. Servers may stop in any order.

import { runInThisContext } from "node:vm";
import { rereadEnvironment } from "./client.js";
import { isSetting } from "./devprocess.js";

type Variables = NodeJS.ProcessEnv;

/** The endpoints of the running servers, oldest first. */
const endpoints: string[] = [];
/** For each environment object, its FENCEPOST_ variables from before the first server started. */
const originals = new Map<Variables, Variables>();

/** Records that a server has started, and points the environment at it. */
export function enter(endpoint: string): void {
  if (endpoints.length === 0) {
    // Jest gives tests a copy of process.env, but child processes inherit the real one.
    // runInThisContext reaches the real one from inside Jest's sandbox.
    for (const env of [process.env, runInThisContext("process.env") as Variables]) originals.set(env, settingsOf(env));
  }
  endpoints.push(endpoint);
  update();
}

/** Records that a server has stopped. */
export function leave(endpoint: string): void {
  endpoints.splice(endpoints.indexOf(endpoint), 1);
  update();
}

function update(): void {
  const newest = endpoints.at(-1);
  for (const [env, original] of originals) {
    for (const name of Object.keys(settingsOf(env))) delete env[name];
    Object.assign(env, newest ? { FENCEPOST_ENDPOINTS: newest } : original);
  }
  // rereadEnvironment makes existing clients switch to the newest server. It is not called after the last server has
  // stopped: clients then keep that server's endpoint, in case the test has left work running.
  if (newest) rereadEnvironment();
  else originals.clear();
}

/** Returns the variables that could configure a client or a node: all FENCEPOST_ variables but FENCEPOST_BIN. */
function settingsOf(env: Variables): Variables {
  return Object.fromEntries(Object.entries(env).filter(([name]) => isSetting(name)));
}
