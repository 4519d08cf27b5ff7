// Points the environment at the newest test server that runs. Servers may stop in any order.
import { runInThisContext } from "node:vm";
import { rereadEnvironment } from "./client.js";
import { isSetting } from "./devprocess.js";

type Variables = NodeJS.ProcessEnv;

const endpoints: string[] = [];
const originals = new Map<Variables, Variables>();

export function enter(endpoint: string): void {
  if (endpoints.length === 0) {
    // Jest gives tests a copy of process.env, but child processes inherit the real one.
    for (const env of [process.env, runInThisContext("process.env") as Variables]) originals.set(env, settingsOf(env));
  }
  endpoints.push(endpoint);
  update();
}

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
  // After the last server, clients stay with its stopped node, in case the test has left work running.
  if (newest) rereadEnvironment();
  else originals.clear();
}

function settingsOf(env: Variables): Variables {
  return Object.fromEntries(Object.entries(env).filter(([name]) => isSetting(name)));
}
