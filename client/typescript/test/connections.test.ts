// Which connections the client keeps, closes and opens, beyond the conformance suite's cases of C25.
import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import { describe, test, type TestContext } from "node:test";
import type { TLSSocket } from "node:tls";
import { Worker } from "node:worker_threads";
import { Cluster } from "../src/cluster.js";
import { Hedge } from "../src/hedge.js";
import type { Message, Node } from "../src/node.js";
import { whenHung } from "../src/prober.js";
import { Scope } from "../src/scope.js";
import { settings } from "../src/settings.js";
import { Silence } from "../src/silence.js";
import { now, type Signal, sleep, Stopwatch } from "../src/time.js";
import { pem, skip } from "./certificate.js";
import { FakeNode, HOUR_MS, until } from "./fakenode.js";

const check: Message = { method: "GET", path: "/check", purpose: "check" };
const renewal: Message = { method: "GET", path: "/renew", purpose: "renewal" };

// A node in another thread answers with its count of connections, and then wakes the test's thread.
const countingNode = `
  const { parentPort, workerData: { pem, answered } } = require("node:worker_threads");
  let connections = 0;
  const server = require("node:https").createServer({ key: pem, cert: pem }, (request, response) => {
    response.end(String(connections), () => {
      Atomics.add(answered, 0, 1);
      Atomics.notify(answered, 0);
    });
  });
  server.keepAliveTimeout = 0;
  server.on("secureConnection", () => connections++);
  server.listen(0, "127.0.0.1", () => parentPort.postMessage(server.address().port));
`;

function clusterOf(endpoints: string[]): Cluster {
  return new Cluster(settings({ endpoints, tls: { ca: pem } }));
}

/** Starts nodes with TLS, and a client of them that has no connection yet. The signal ends with the test. */
async function start(t: TestContext, count: number) {
  const fakes = await Promise.all(Array.from({ length: count }, () => FakeNode.start(t, { key: pem, cert: pem })));
  const cluster = clusterOf(fakes.map((fake) => fake.url));
  const signal = new Scope();
  t.after(() => signal.abort());
  type Three<T> = [T, T, T];
  return { cluster, signal, fakes: fakes as Three<FakeNode>, nodes: cluster.pool.nodes as Three<Node> };
}

async function visit(...nodes: Node[]): Promise<void> {
  for (const node of nodes) {
    await node.exchange(check, HOUR_MS);
    await until("the connection is idle", () => node.hasIdleConnection);
  }
}

function attemptAt(node: Node) {
  return { node, sent: new Stopwatch(), token: "" };
}

/** The silence of an attempt that has used half its time on a reused connection. */
function checkedSilence(cluster: Cluster, node: Node): Silence {
  const silence = new Silence(cluster, node);
  silence.suspect();
  silence.checkNetwork(HOUR_MS);
  return silence;
}

/** The indexes of the nodes with a ping under way. */
function pinging(nodes: Node[]): number[] {
  return nodes.flatMap((node, i) => (node.pinging ? [i] : []));
}

async function pingedAfterPoll(cluster: Cluster, tookMs: number, signal: Signal): Promise<number[]> {
  const { nodes } = cluster.pool;
  cluster.warmer.polled(tookMs, signal);
  const pinged = pinging(nodes);
  await until("the pings have ended", () => pinging(nodes).length === 0);
  return pinged;
}

void describe("connections", { skip, concurrency: true }, () => {
  test("no TLS session is resumed", async (t) => {
    const { fakes, nodes } = await start(t, 1);
    await visit(nodes[0]);
    nodes[0].closeIdleConnections();
    const resumed: boolean[] = [];
    fakes[0].override = ({ message }) => !resumed.push((message.socket as TLSSocket).isSessionReused());
    await visit(nodes[0]);
    assert.deepEqual(resumed, [false]);
  });

  test("a process that is paused between a request and its answer keeps the connection", async (t) => {
    const answered = new Int32Array(new SharedArrayBuffer(4));
    const worker = new Worker(countingNode, { eval: true, workerData: { pem, answered } });
    t.after(() => worker.terminate());
    const [port] = (await once(worker, "message")) as [number];
    const [node] = clusterOf([`https://127.0.0.1:${port}`]).pool.nodes as [Node];
    await visit(node);
    await until("the node has counted its answer", () => Atomics.load(answered, 0) === 1);

    let paused: string | undefined;
    const pause = () => (paused = Atomics.wait(answered, 0, 1, 60_000));
    await sleep(0, undefined); // after timers, the event loop reads before it reports finished writes
    await node.exchange({ ...check, onConnected: () => process.nextTick(pause) }, HOUR_MS);

    assert.match(String(paused), /ok|not-equal/, "the answer has come during the pause");
    const { body } = await node.exchange(check, HOUR_MS);
    assert.equal(String(body), "1");
  });

  test("silence on a new connection closes no other", async (t) => {
    const { cluster, nodes } = await start(t, 1);
    await visit(nodes[0]);
    new Silence(cluster, nodes[0]).closeUnproven();
    assert.ok(nodes[0].hasIdleConnection);
  });

  test("a waiter at a hung node pings one other node, whose answer keeps the connections to all others", async (t) => {
    const { cluster, signal, fakes, nodes } = await start(t, 3);
    await visit(nodes[1], nodes[2]);
    fakes[0].override = ({ verb }) => verb === "livez";
    t.after(cluster.members.follow());
    await new Promise<void>((resolve) => whenHung(cluster, nodes[0], 1, signal, resolve));
    await until("the ping is answered", () => fakes[1].seen("livez").length > 0 && nodes[1].hasIdleConnection);
    assert.equal(new Set(fakes[1].requests.map(({ message }) => message.socket)).size, 1);
    assert.equal(fakes[2].seen("livez").length, 0);
    assert.ok(nodes[2].hasIdleConnection);
  });

  test("one check is under way at a time, and without an answer all idle connections are closed", async (t) => {
    const { cluster, fakes, nodes } = await start(t, 3);
    await visit(...nodes);
    fakes[1].override = () => true;
    t.after(cluster.members.follow());
    checkedSilence(cluster, nodes[0]);
    const second = checkedSilence(cluster, nodes[0]);
    assert.deepEqual(pinging(nodes), [1]);
    second.closeUnproven();
    assert.ok(!nodes.some((node) => node.hasIdleConnection));
    fakes[1].closeConnections();
    await until("the ping has failed", () => !nodes[1].pinging);
    assert.equal(cluster.pool.checkedUntil, -Infinity);
  });

  test("an answer from before the check keeps no connection", async (t) => {
    const { cluster, fakes, nodes } = await start(t, 3);
    t.after(cluster.members.follow());
    const silence = new Silence(cluster, nodes[0]);
    silence.suspect();
    await visit(...nodes);
    fakes[1].override = () => true;
    silence.checkNetwork(HOUR_MS);
    assert.deepEqual(pinging(nodes), [1]);
    silence.closeUnproven();
    assert.ok(!nodes[2].hasIdleConnection);
  });

  test("a check that is answered after its call does not count for the next one", async (t) => {
    const { cluster, nodes } = await start(t, 2);
    await visit(...nodes);
    t.after(cluster.members.follow());
    checkedSilence(cluster, nodes[0]);
    cluster.pool.answered(nodes[0]);
    await until("the check is answered", () => !nodes[1].pinging && nodes[1].hasIdleConnection);
    assert.equal(cluster.pool.checkedUntil, -Infinity);
  });

  test("an answered check counts for later attempts", async (t) => {
    const { cluster, nodes } = await start(t, 3);
    await visit(...nodes);
    t.after(cluster.members.follow());
    checkedSilence(cluster, nodes[0]);
    assert.deepEqual(pinging(nodes), [1]);
    await until("the check is answered", () => !nodes[1].pinging && nodes[1].hasIdleConnection);
    assert.equal(Math.round((cluster.pool.checkedUntil - now()) / HOUR_MS), 4);
    const later = checkedSilence(cluster, nodes[0]);
    assert.deepEqual(pinging(nodes), []);
    later.closeUnproven();
    assert.deepEqual(nodes.map((node) => node.hasIdleConnection), [false, true, true]);
  });

  test("silence that ends before its check closes only its node's connections", async (t) => {
    const { cluster, nodes } = await start(t, 2);
    await visit(...nodes);
    const silence = new Silence(cluster, nodes[0]);
    silence.suspect();
    silence.closeUnproven();
    assert.deepEqual(nodes.map((node) => node.hasIdleConnection), [false, true]);
  });

  test("an overtaken renewal goes on until the next one is answered", async (t) => {
    const { signal, fakes, nodes } = await start(t, 2);
    await visit(nodes[0]);
    fakes[0].override = () => true;
    const hedge = new Hedge(16, signal);
    await assert.rejects(hedge.exchange(attemptAt(nodes[0]), renewal, 1), /no answer/);
    await hedge.exchange(attemptAt(nodes[1]), renewal, HOUR_MS);
    assert.ok(nodes[0].connected);
    await hedge.exchange(attemptAt(nodes[1]), renewal, HOUR_MS);
    assert.ok(!nodes[0].connected);
  });

  test("an overdue renewal's handshake goes on, and that of a call does not", async (t) => {
    const { signal, fakes } = await start(t, 1);
    const overdue = new Scope();
    const relay = createServer((socket) => {
      socket.on("error", () => undefined);
      const forward = () => socket.pipe(connect(fakes[0].port, "127.0.0.1").on("error", () => undefined)).pipe(socket);
      void sleep(HOUR_MS, overdue).then(forward);
    });
    await once(relay.listen(0, "127.0.0.1"), "listening");
    t.after(() => relay.close());
    t.after(() => overdue.abort());
    const node = await clusterOf([`https://127.0.0.1:${(relay.address() as AddressInfo).port}`]).pool.pick(signal);
    const hedge = new Hedge(16, signal);
    await assert.rejects(hedge.exchange(attemptAt(node), { ...check, purpose: "call" }, 1), { sent: false });
    assert.ok(!node.connected);
    await assert.rejects(hedge.exchange(attemptAt(node), renewal, 1), /no answer/);
    assert.ok(node.connected);
    overdue.abort();
    await until("its connection is kept", () => node.hasIdleConnection);
  });

  test("after a restart of the node in use, the client goes on where it has a connection", async (t) => {
    const { cluster, signal, fakes, nodes } = await start(t, 3);
    await visit(nodes[0], nodes[2]);
    cluster.pool.answered(await cluster.pool.pick(signal));
    assert.equal(await cluster.pool.pick(signal), nodes[0]);
    fakes[0].closeConnections();
    await until("the client has noticed", () => !nodes[0].connected);
    assert.equal(await cluster.pool.pick(signal), nodes[2]);
  });

  test("a gateway that closes its connections is not left for a member", async (t) => {
    const { cluster, signal, fakes, nodes } = await start(t, 2);
    cluster.pool.members = cluster.pool.configured.splice(1);
    await visit(...nodes);
    cluster.pool.answered(await cluster.pool.pick(signal));
    fakes[0].closeConnections();
    await until("the client has noticed", () => !nodes[0].connected);
    assert.equal(await cluster.pool.pick(signal), nodes[0]);
  });

  test("each prompt poll warms one spare, and only for a lease that is not new", async (t) => {
    const { cluster, signal, nodes } = await start(t, 3);
    const poll = (tookMs: number) => pingedAfterPoll(cluster, tookMs, signal);
    await cluster.pool.pick(signal);
    assert.deepEqual(await poll(10), []);
    t.after(cluster.warmer.keep());
    assert.deepEqual(await poll(10), []);
    await sleep(1100, signal);
    assert.deepEqual([await poll(110), await poll(109), await poll(10), await poll(10)], [[], [1], [2], []]);
    assert.ok(nodes[1].connected && nodes[2].connected);
  });

  test("a spare without a connection is due at once, until three pings have failed", async (t) => {
    const { cluster, signal, fakes, nodes } = await start(t, 3);
    const poll = () => pingedAfterPoll(cluster, 10, signal);
    await cluster.pool.pick(signal);
    t.after(cluster.warmer.keep());
    await sleep(1100, signal);
    assert.deepEqual([await poll(), await poll()], [[1], [2]]);
    fakes[1].closeConnections();
    await until("one spare is left", () => !nodes[1].connected);
    assert.deepEqual(await poll(), [1]);

    fakes[2].override = ({ message }) => Boolean(message.socket.destroy());
    fakes[2].closeConnections();
    await until("the other spare is down", () => !nodes[2].connected);
    assert.deepEqual([await poll(), await poll(), await poll()], [[2], [2], [2]]);
    assert.deepEqual(await poll(), []);
  });

  test("a spare whose ping is under way gets no second one", async (t) => {
    const { cluster, signal, nodes } = await start(t, 2);
    await cluster.pool.pick(signal);
    t.after(cluster.warmer.keep());
    await sleep(1100, signal);
    const ping = t.mock.method(nodes[1], "ping");
    nodes[1].pinging = true;
    cluster.warmer.polled(10, signal);
    assert.equal(ping.mock.callCount(), 0);
  });

  test("a ping ends when the client falls idle, so that the process can exit", async (t) => {
    const { cluster, fakes, nodes } = await start(t, 2);
    fakes[1].override = () => true;
    const unfollow = cluster.members.follow();
    const { inUse } = cluster.members;
    void nodes[1].ping(inUse);
    unfollow();
    await until("the client is idle", () => inUse.aborted);
    assert.ok(!nodes[1].connected);
  });

  test("polls give way to slow renewals", async (t) => {
    const { cluster, signal, fakes } = await start(t, 1);
    cluster.members.noteRenewal(250);
    t.after(cluster.members.follow());
    await until("the first poll", () => fakes[0].seen("cluster").length > 0);
    await sleep(1000, signal); // the second would be due
    assert.equal(fakes[0].seen("cluster").length, 1);
    cluster.members.noteRenewal(249);
    await until("the second poll", () => fakes[0].seen("cluster").length > 1);
  });

  test("a poll waits for a busy connection, also for that of an earlier call", async (t) => {
    const { cluster, signal, fakes, nodes } = await start(t, 1);
    await nodes[0].exchange({ ...check, purpose: "call" }, HOUR_MS);
    await until("the connection is idle", () => nodes[0].hasIdleConnection);
    fakes[0].override = ({ verb }) => verb === "renew";
    const renewed = nodes[0].exchange(renewal, HOUR_MS, signal);
    await until("the renewal has arrived", () => fakes[0].seen("renew").length > 0);
    t.after(cluster.members.follow());
    await sleep(300, signal); // the poll is due
    fakes[0].seen("renew")[0]?.response.end();
    await renewed;
    await until("the poll has arrived", () => fakes[0].seen("cluster").length > 0);
    assert.equal(new Set(fakes[0].requests.map(({ message }) => message.socket)).size, 1);
  });
});
