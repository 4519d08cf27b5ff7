// Nothing stays of a lease that has ended. postgres/growth.mjs has the same for a fence.
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { test } from "node:test";
import { Client, type Lease, LeaseLostError } from "../src/index.js";
import { HOUR_MS, recorder } from "./fakenode.js";
import { assertNoGrowth, collect, type Job, RUNS } from "./growth.js";
import { shareNode } from "./realnode.js";

shareNode();
const client = new Client({ logger: { warn() {} } });
const long = { ttlMs: HOUR_MS };
let releasePrevious = () => {};

const jobs: Record<string, Job> = {
  withLease: (next) => client.withLease("plain", long, (lease) => next(lease)),
  hooks: (next) => {
    const hooks = { released() {} };
    return client.withLease("hooks", { ...long, hooks }, (lease) => next(lease, hooks));
  },
  once: (next, number) => client.once("once", { ...long, for: String(number) }, (lease) => next(lease)),
  lead: (next) => client.lead("lead", long, (lease) => next(lease)),
  "a new client": (next) => {
    const own = new Client();
    return own.withLease("own", long, (lease) => next(lease, own));
  },
  "overlapping leases": (next, number) =>
    new Promise((resolve, reject) => {
      const work = (lease: Lease) => {
        releasePrevious();
        next(lease);
        resolve(undefined);
        return number < RUNS - 1 ? new Promise<void>((release) => (releasePrevious = release)) : undefined;
      };
      client.withLease(`overlap/${number}`, long, work).catch(reject);
    }),
  "a watch": (next) =>
    client.withLease("watch", long, async (lease) => {
      const events = client.watch({ prefix: "watch", from: await lease.put("watch", "v") });
      await events.next();
      await events.return();
      next(lease, events);
    }),
  "a failed try": (next) =>
    client.withLease("held", long, async (lease) => {
      await assert.rejects(client.withLease("held", long, () => undefined), { code: "lease_held" });
      next(lease);
    }),
  "a loss": (next) => {
    const work = async (lease: Lease) => {
      const body = JSON.stringify({ token: lease.token });
      await (await fetch(`${process.env.FENCEPOST_ENDPOINTS}/v1/leases/lost/release`, { method: "POST", body })).text();
      next(lease);
      await lease.put("lost", "late");
    };
    return assert.rejects(client.withLease("lost", long, work), LeaseLostError);
  },
};

for (const [use, job] of Object.entries(jobs)) {
  test(`a job that starts its next run keeps no earlier one: ${use}`, () => assertNoGrowth(job));
}

test("after a collection, hooks see their caller's context, and a nested wait warns", async () => {
  const trace = new AsyncLocalStorage<string>();
  const logger = recorder();
  const own = new Client({ logger });
  const stop = new AbortController();
  const seen: unknown[] = [];
  const note = () => seen.push(trace.getStore());
  const work = async () => {
    await collect();
    const options = { waitMs: Infinity, signal: stop.signal, hooks: { waiting: () => stop.abort() } };
    await assert.rejects(own.withLease("nested", options, note), { name: "AbortError" });
  };
  await trace.run("mine", () => own.withLease("nested", { ...long, hooks: { acquired: note, released: note } }, work));
  assert.deepEqual(seen, ["mine", "mine"]);
  assert.match(logger.lines.join(), /waiting for a lease that it holds: nested/);
});
