// Leases and waits in a process that is large, late, paused or short of descriptors.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import dns from "node:dns/promises";
import { once } from "node:events";
import http from "node:http";
import type { AddressInfo } from "node:net";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { createServer } from "node:tls";
import { Client, LeaseLostError } from "../src/index.js";
import { blockEventLoop, FakeNode, HOUR_MS, recorder, refuse, until } from "./fakenode.js";

const long = { ttlMs: HOUR_MS };
const forever = { ...long, waitMs: Infinity };

/** Holds leases until `stop` is called, which throws if one was lost. The fake node is too slow for a burst of connections. */
async function holdAll(client: Client, names: string[]) {
  const holds: { finish: () => void; ended: Promise<void> }[] = [];
  for (const name of names) {
    await new Promise<void>((held) => {
      const work = () =>
        new Promise<void>((finish) => {
          holds.push({ finish, ended });
          held();
        });
      const ended: Promise<void> = client.withLease(name, long, work);
    });
  }
  return {
    async stop() {
      for (const { finish, ended } of holds) {
        finish();
        await ended;
      }
    },
  };
}

test("after a sleep of the machine, leases are renewed at once, in batches that a node takes", async (t) => {
  const node = await FakeNode.start(t);
  const names = Array.from({ length: 1010 }, (_, i) => `lease${i}`);
  const leases = await holdAll(new Client({ endpoints: node.url, patienceMs: 500_000 }), names);
  const wallClock = Date.now;
  const clock = t.mock.method(Date, "now", () => wallClock() + HOUR_MS / 2);
  const renewed = () => new Set(node.seen("renew").flatMap(({ body, name }) => body.leases?.map((lease) => lease.name) ?? name));
  await until("all are renewed", () => renewed().size === names.length);
  clock.mock.restore();
  await leases.stop();

  assert.deepEqual(new Set(node.seen("renew").map(({ body }) => body.leases?.length)), new Set([1000, 10]));
});

test("a burst of calls doesn't open a connection for each", async (t) => {
  const node = await FakeNode.start(t);
  const client = new Client({ endpoints: node.url });
  const request = t.mock.method(http, "request");
  const stop = new AbortController();
  const options = { ...forever, signal: stop.signal };
  const calls = Array.from({ length: 300 }, (_, i) => client.withLease(`lease${i}`, options, () => undefined));
  await setImmediate();
  const sent = request.mock.callCount();
  stop.abort();
  await Promise.allSettled(calls);
  assert.ok(sent > 0 && sent < 200, `${sent} requests`);
});

test("a lease without permission doesn't cost the others of its batch", async (t) => {
  const node = await FakeNode.start(t);
  const leases = await holdAll(new Client({ endpoints: node.url }), ["ours/a", "ours/b", "revoked"]);
  node.override = ({ verb, name, body, response }) => {
    if (verb === "whoami") return !!response.end('{"principal":"p","acquire":["ours/"]}');
    const names = body.leases?.map((lease) => lease.name) ?? [name];
    return verb === "renew" && names.includes("revoked") && refuse(response, 403, { code: "forbidden" });
  };
  const wallClock = Date.now;
  t.mock.method(Date, "now", () => wallClock() + HOUR_MS / 2);
  await until("the others are renewed", () => node.seen("renew").some(({ body }) => body.leases?.length === 2));
  await leases.stop();
});

test("a single lease is renewed at its own path", async (t) => {
  const node = await FakeNode.start(t);
  node.dueInMs = 0;
  const leases = await holdAll(new Client({ endpoints: node.url }), ["a/b"]);
  await until("it is renewed", () => node.seen("renew").length > 0);
  await leases.stop();
  assert.equal(node.seen("renew")[0]?.message.url, "/v1/leases/a/b/renew");
});

for (const status of [400, 403, 404, 405, 413]) {
  test(`a proxy that refuses batches with ${status} costs no lease, and batches are tried again later`, async (t) => {
    const node = await FakeNode.start(t);
    const leases = await holdAll(new Client({ endpoints: node.url }), ["a", "b", "c", "d"]);
    const allowed = status === 413 ? 2 : 0;
    const renewed = new Set<string>();
    node.override = ({ verb, name, body, response }) => {
      if (body.leases && body.leases.length > allowed) return !!response.writeHead(status).end("no");
      if (verb === "renew") for (const lease of body.leases ?? [{ name }]) renewed.add(lease.name);
      return false;
    };
    const wallClock = Date.now;
    let sleptMs = HOUR_MS / 2;
    t.mock.method(Date, "now", () => wallClock() + sleptMs);
    node.dueInMs = 20;
    await until("all are renewed", () => renewed.size === 4);

    node.override = () => false;
    node.requests.length = 0;
    sleptMs += 61_000;
    await until("they share a batch again", () => node.seen("renew").some(({ body }) => body.leases?.length === 4));
    await leases.stop();
  });
}

test("all waiters share one probe, and a stall doesn't move them", async (t) => {
  const node = await FakeNode.start(t);
  const stop = new AbortController();
  const client = new Client({ endpoints: node.url });
  node.busy.add("job");
  const began = performance.now();
  const waits = Array.from({ length: 40 }, () =>
    client.withLease("job", { ...forever, signal: stop.signal }, () => assert.fail()),
  );
  await until("all wait", () => node.waiting.length >= waits.length);
  blockEventLoop(2100);
  const before = node.seen("livez").length;
  await until("the node is probed twice", () => node.seen("livez").length >= before + 2);
  stop.abort();
  await Promise.allSettled(waits);
  const seconds = (performance.now() - began) / 1000;
  assert.ok(node.seen("livez").length <= seconds + 1, `${node.seen("livez").length} probes in ${seconds} s`);
});

test("a late event loop is not blamed on a node", async (t) => {
  const first = await FakeNode.start(t);
  const second = await FakeNode.start(t);
  const client = new Client({ endpoints: [first.url, second.url] });
  const late = setInterval(() => blockEventLoop(1100), 1);
  await client.get("k").finally(() => clearInterval(late));
  await client.get("k");
  assert.deepEqual([first.seen("k").length, second.seen("k").length], [2, 0]);
});

test("a grant that has run out is given back, and a wait with time left queues again", async (t) => {
  const node = await FakeNode.start(t);
  const client = new Client({ endpoints: node.url, logger: recorder() });
  const wallClock = Date.now;
  let frozenMs = 0;
  t.mock.method(Date, "now", () => wallClock() + frozenMs);
  node.override = ({ verb }) => {
    if (verb === "acquire" && node.seen("acquire").length % 2 === 1) frozenMs += HOUR_MS;
    return false;
  };
  assert.equal(await client.withLease("job", forever, (lease) => lease.token), 3);
  await assert.rejects(
    client.withLease("job", long, () => assert.fail()),
    LeaseLostError,
  );
  assert.deepEqual(
    node.seen("release").map(({ body }) => body.token),
    [2, 3, 4],
  );
});

test("waiters leave descriptors to holders", { skip: process.platform !== "linux" }, async (t) => {
  const node = await FakeNode.start(t);
  node.busy.add("busy");
  node.dueInMs = 50;
  const program = `
    const { Client } = require(${JSON.stringify(require.resolve("../src/index.js"))});
    const { openSync } = require("node:fs");
    const input = require("node:readline").createInterface({ input: process.stdin })[Symbol.asyncIterator]();
    const client = new Client({ patienceMs: 500000 });
    const forever = { ttlMs: ${HOUR_MS}, waitMs: Infinity };
    client.withLease("held", forever, async (lease) => {
      for (let i = 0; i < 500; i++) client.withLease("busy", forever, () => process.exit(1));
      await input.next();
      openSync("/dev/null");
      console.log(await client.withLease("free", forever, () => "got a free lease"));
      try {
        for (let i = 0; i < 256; i++) openSync("/dev/null");
      } catch (error) {
        console.log(error.code);
      }
      await input.next();
      await lease.put("k", "v");
    }).then(() => process.exit(0));`;
  const child = spawn("sh", ["-c", 'ulimit -n 256 && exec "$0" --eval "$1"', process.execPath, program], {
    env: { FENCEPOST_ENDPOINTS: node.url },
    stdio: ["pipe", "pipe", "inherit"],
  });
  t.after(() => child.kill());
  const exited = once(child, "exit");
  const output = createInterface({ input: child.stdout })[Symbol.asyncIterator]();

  await until("a quarter of the limit wait", () => node.waiting.length >= 64);
  child.stdin.write("\n");
  assert.equal((await output.next()).value, "got a free lease");
  assert.equal((await output.next()).value, "EMFILE");

  // Each renewal now needs a new connection, for whose descriptor the waiters compete.
  node.override = ({ response }) => !response.setHeader("connection", "close");
  const before = node.seen("renew").length;
  await until("the lease is renewed ten times", () => node.seen("renew").length > before + 10);
  child.stdin.write("\n");
  assert.deepEqual(await exited, [0, null]);
});

test("a name with a dot at its end is sent to TLS without it", async (t) => {
  const names: string[] = [];
  const server = createServer({
    SNICallback(name, done) {
      names.push(name);
      done(new Error("no certificate"));
    },
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  t.mock.method(dns, "lookup", () => Promise.resolve([{ address: "127.0.0.1", family: 4 }]));
  const endpoints = `https://node.test.:${(server.address() as AddressInfo).port}`;
  await assert.rejects(new Client({ endpoints, patienceMs: 0 }).get("k"));
  assert.equal(names[0], "node.test");
});
