// Hooks and warnings.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { test } from "node:test";
import { Client, type Hooks, LeaseLostError, withLease } from "../src/index.js";
import { FakeNode, HOUR_MS, recorder, refuse, until } from "./fakenode.js";
import { shareNode } from "./realnode.js";

shareNode();

const long = { ttlMs: HOUR_MS };
const forever = { ...long, waitMs: Infinity };

function recording(calls: string[]): Hooks {
  return {
    waiting: (name) => calls.push(`waiting ${name}`),
    acquired: (lease, waitedMs) => calls.push(`acquired ${lease.name}${waitedMs >= 0 ? "" : " without a time"}`),
    renewalFailed: (_, error) => calls.push(`renewalFailed ${/overloaded/.exec(error.message)?.[0]}`),
    lost: (_, error) => calls.push(`lost ${error.reason}`),
    released: (lease) => calls.push(`released ${lease.name}`),
  };
}

test("hooks follow a lease from the queue to its loss, which is logged once", async (t) => {
  const node = await FakeNode.start(t);
  const calls: string[] = [];
  const warn = t.mock.method(console, "warn", () => undefined);
  const client = new Client({ endpoints: node.url, hooks: recording(calls) });
  await client.withLease("free", forever, () => undefined);

  node.busy.add("job");
  node.dueInMs = 0;
  node.override = ({ verb, body, response }) => {
    if (verb !== "renew") return false;
    if (node.seen("renew").length === 1) return refuse(response, 503, { code: "overloaded", detail: "" });
    return refuse(response, 409, { code: "lease_lost", reason: "released", token: body.token });
  };
  const held = client.withLease("job", forever, (_, signal) => once(signal, "abort"));
  await until("it waits", () => node.waiting.length > 0);
  node.grant(node.waiting[0]!);
  await assert.rejects(held, LeaseLostError);

  const wanted = ["acquired free", "released free", "waiting job", "acquired job", "renewalFailed overloaded", "lost released"];
  assert.deepEqual(calls, wanted);
  assert.equal(warn.mock.callCount(), 1);
  assert.match(String(warn.mock.calls[0]?.arguments[0]), /lease lost.* job .*token 3.*released/);
});

test("a loss that only the release finds is a loss, and no release", async (t) => {
  const node = await FakeNode.start(t);
  const calls: string[] = [];
  const logger = recorder();
  node.override = ({ verb, response }) => verb === "release" && !!response.end('{"released":false}');
  const held = new Client({ endpoints: node.url, logger }).withLease(
    "job",
    { ...long, hooks: recording(calls) },
    () => undefined,
  );
  await assert.rejects(held, LeaseLostError);
  assert.deepEqual(calls, ["acquired job", "lost ended"]);
  assert.match(logger.lines.join(), /lease lost/);
});

test("a waiting hook queues behind a holder with other slots", async () => {
  const name = randomUUID();
  const calls: string[] = [];
  let waiter: Promise<void> | undefined;
  await withLease(name, { ...long, slots: 2 }, async () => {
    let ended = false;
    waiter = withLease(name, { ...forever, slots: 3, hooks: recording(calls) }, () => undefined);
    waiter.catch(() => (ended = true));
    await until("it waits or fails", () => ended || calls.length > 0);
  });
  await waiter;
  assert.deepEqual(calls, [`waiting ${name}`, `acquired ${name}`, `released ${name}`]);
});

test("withLease takes hooks without a client", async () => {
  const name = randomUUID();
  const calls: string[] = [];
  await withLease(name, { ...forever, hooks: recording(calls) }, () => undefined);
  assert.deepEqual(calls, [`acquired ${name}`, `released ${name}`]);
});

test("hooks and loggers that fail or hang cost no lease, and pending hooks have a limit", async (t) => {
  const node = await FakeNode.start(t);
  node.dueInMs = 0;
  node.override = ({ verb, response }) => {
    if (verb !== "renew" || node.seen("renew").length % 2 === 0) return false;
    return refuse(response, 500, { code: "internal" });
  };
  const lines: string[] = [];
  const logger = {
    warn(line: string) {
      lines.push(line);
      throw new Error("the logger is broken");
    },
  };
  t.mock.method(process, "emitWarning", () => undefined);
  const calls: string[] = [];
  let unblock = () => {};
  const hooks: Hooks = {
    acquired: () => new Promise<void>((resolve) => (unblock = resolve)),
    renewalFailed: () => Promise.reject(new Error(`failure ${calls.push("renewalFailed")}`)),
    released() {
      throw new Error(`failure ${calls.push("released")}`);
    },
  };
  await new Client({ endpoints: node.url, hooks, logger }).withLease("job", long, () =>
    until("twenty renewals have failed", () => node.seen("renew").length > 40),
  );
  assert.deepEqual(calls, []);
  unblock();
  await until("the last hook has run", () => lines.at(-1)?.includes("the hook released failed"));
  assert.deepEqual(calls, [...Array<string>(15).fill("renewalFailed"), "released"]);
  assert.equal(lines.length, calls.length);
});

test("waiting for a lease inside its own work warns, and keeps waiting", async (t) => {
  const name = randomUUID();
  const logger = recorder();
  let waiting = 0;
  const client = new Client({ logger, patienceMs: 300_000 });
  const counted = { ...forever, hooks: { waiting: () => waiting++ } };
  const ownWarnings = () => logger.lines.filter((line) => line.includes("is waiting for a lease that it holds")).length;

  const shared = { ...forever, slots: 2 };
  await client.withLease(`${name}/shared`, shared, () => client.withLease(`${name}/shared`, shared, () => undefined));

  let token = 0;
  const holder = client.withLease(name, long, async (lease) => {
    token = lease.token;
    await until("an unrelated task waits", () => waiting === 1);
    assert.equal(ownWarnings(), 0);
    const child = client.withLease(name, forever, () => "child");
    await until("the child warns", () => ownWarnings() === 1);
    return { child };
  });
  await until("the lease is held", () => token);
  await client.withLease(name, counted, () => undefined);
  assert.equal(await (await holder).child, "child");

  const node = await FakeNode.start(t);
  const stop = new AbortController();
  node.busy.add("job");
  Object.assign(process.env, { FENCEPOST_LEASE: "job", FENCEPOST_TOKEN: "1" }); // as under fencepost lock
  const command = new Client({ endpoints: node.url, logger }).withLease("job", { ...forever, signal: stop.signal }, () =>
    assert.fail(),
  );
  await until("the command waits", () => node.waiting.length > 0);
  stop.abort();
  await assert.rejects(command, { name: "AbortError" });
  assert.equal(ownWarnings(), 2);
});

test("endless waits that reach no node log the cause once, and an error names it", async (t) => {
  const node = await FakeNode.start(t);
  const endpoints = [`https://127.0.0.1:${node.port}`, "127.0.0.1:0"]; // the first speaks no TLS, and nobody is at the second
  const logger = recorder();
  const stop = new AbortController();
  const client = new Client({ endpoints, logger });
  const waits = ["a", "b", "c"].map((name) => client.withLease(name, { ...forever, signal: stop.signal }, () => assert.fail()));
  const causes = () => logger.lines.filter((line) => /keeps trying.*does not speak TLS/.test(line));
  await until("the cause is logged", () => causes().length > 0);
  await assert.rejects(new Client({ endpoints, patienceMs: 1000 }).get("k"), { name: "UnavailableError", message: /does not speak TLS/ });
  stop.abort();
  await Promise.allSettled(waits);
  assert.equal(causes().length, 1);
});

test("a secret in FENCEPOST_TOKEN reaches no warning and no error", async (t) => {
  const node = await FakeNode.start(t);
  node.override = ({ verb, response }) => verb === "acquire" && refuse(response, 409, { code: "lease_held", holder_token: 1 });
  for (const secret of ["secret-31415926", "31415926535897932384"]) {
    const logger = recorder();
    Object.assign(process.env, { FENCEPOST_LEASE: "shared", FENCEPOST_TOKEN: secret });
    const held = new Client({ endpoints: node.url, logger }).withLease("shared", { slots: 2, waitMs: 300_000 }, () => assert.fail());
    await assert.rejects(held, (error: Error) => error.name === "RefusedError" && !error.message.includes("31415926"));
    assert.deepEqual(logger.lines, []);
  }
});
