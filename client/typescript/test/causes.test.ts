// A failure names the most telling cause among its recent attempts (C28).
import assert from "node:assert/strict";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { Causes } from "../src/causes.js";
import { Cluster, post } from "../src/cluster.js";
import { Client } from "../src/index.js";
import { Lease } from "../src/lease.js";
import { Members } from "../src/members.js";
import { NetworkError, type Node } from "../src/node.js";
import { Outage } from "../src/outage.js";
import { settings } from "../src/settings.js";
import { pem, skip } from "./certificate.js";
import { FakeNode, HOUR_MS, recorder, refuse, type Request, until } from "./fakenode.js";

const DEAD = "127.0.0.1:0"; // nobody can listen there
const EXPECTED = `no_leader: there is no leader; no answer from ${DEAD}`;

function noLeader({ response }: Request): true {
  return refuse(response, 503, { code: "no_leader", detail: "there is no leader" });
}

/** Stops the polls for members. A poll can take a dead node's turn, so that a call tries that node later. */
function stopPolls(t: TestContext): void {
  t.mock.method(Members.prototype, "follow", () => () => undefined);
}

/** Returns a client whose first node answers, and whose second is dead. */
async function start(t: TestContext) {
  stopPolls(t);
  const node = await FakeNode.start(t);
  const logger = recorder();
  return { node, logger, client: new Client({ endpoints: [node.url, DEAD], logger, patienceMs: 500_000 }) };
}

/** Lets the lease's deadline pass. */
function expire(t: TestContext, lease: Lease): void {
  const keeper = Lease.keeperOf(lease);
  t.mock.getter(keeper.term, "leftMs", () => 0);
  assert.ok(keeper.ended);
}

test("a later attempt replaces the failure of its node, and eight nodes are kept", () => {
  const nodes = [..."abcdefghi"] as unknown as Node[];
  const causes = new Causes();
  causes.note(nodes[0], new Error("a proxy's answer"));
  causes.note(nodes[1], new NetworkError("b: ECONNREFUSED", false, false));
  assert.equal(causes.text, "a proxy's answer; no answer from b");
  causes.note(nodes[0], new NetworkError("a: ECONNREFUSED", false, false));
  assert.equal(causes.text, "a: ECONNREFUSED; no answer from b");
  for (const node of nodes) causes.note(node, new NetworkError("reset", true, false));
  assert.equal(causes.text, "reset; no answer from b, c, d, e, f, g, h");
});

test("an attempt that the caller cuts short leaves its node's answer in the error", async (t) => {
  const { node, client } = await start(t);
  const stop = new AbortController();
  node.override = (request) => {
    if (request.verb !== "k") return false;
    if (node.seen("k").length === 1) return noLeader(request);
    stop.abort(new Error("too late"));
    return true;
  };
  const write = client.withLease("job", { ttlMs: HOUR_MS }, (lease) => lease.put("k", "v", { signal: stop.signal }));
  await assert.rejects(write, { name: "OutcomeUnknownError", message: `put k: outcome unknown: ${EXPECTED}; then: too late` });
});

test("a loss names the recent renewals, and not only the last", async (t) => {
  stopPolls(t);
  const node = await FakeNode.start(t);
  const logger = recorder();
  const proxy = await FakeNode.start(t);
  node.dueInMs = 0;
  node.override = (request) => request.verb === "renew" && noLeader(request);
  proxy.override = ({ response }) => Boolean(response.writeHead(403).end());
  let held: Lease | undefined;
  const renewalFailed = (_: unknown, error: Error) => {
    if (held && node.seen("renew").length > 0 && /proxy/.test(error.message) && error.name === "RefusedError") expire(t, held);
  };
  const client = new Client({ endpoints: [node.url, DEAD, proxy.url], logger });
  const work = client.withLease("job", { ttlMs: HOUR_MS, hooks: { renewalFailed } }, async (lease, signal) => {
    held = lease;
    await once(signal, "abort");
  });
  await assert.rejects(work, (error: Error) => error.message.endsWith(`could not be renewed in time (${EXPECTED})`));
  assert.ok(logger.lines.some((line) => line.includes("lease lost") && line.includes(EXPECTED)));
});

test("the record of a success names its own failures if the lease is lost meanwhile", async (t) => {
  const node = await FakeNode.start(t);
  let running: Lease | undefined;
  node.override = (request) => {
    if (request.verb !== "once") return false;
    if (request.message.method === "GET") return refuse(request.response, 404, { code: "not_found" });
    return running !== undefined && noLeader(request);
  };
  const note = t.mock.method(Causes.prototype, "note");
  const client = new Client({ endpoints: node.url, logger: recorder() });
  const ran = client.once("job", { for: "a", ttlMs: HOUR_MS }, (lease) => {
    running = lease;
  });
  const failed = assert.rejects(ran, { name: "NotRecordedError", message: /no_leader: there is no leader; then: lease job .* is lost/ });
  await until("the write has failed", () => note.mock.calls.some((call) => /no_leader/.test(String(call.arguments[1]))));
  assert.ok(running);
  expire(t, running);
  await failed;
});

test("a failure is forgotten once an attempt succeeds", async (t) => {
  const { node, client } = await start(t);
  node.dueInMs = 0;
  node.override = (request) => request.verb === "renew" && node.seen("renew").length === 1 && noLeader(request);
  const note = t.mock.method(Causes.prototype, "note");
  await client.withLease("job", { ttlMs: HOUR_MS }, async () => {
    await until("a renewal has failed", () => note.mock.callCount() > 0);
    await until("its failure is forgotten", () => (note.mock.calls[0]?.this as Causes).text === "");
  });
});

test("a wait forgets the failures from before it has queued", async (t) => {
  const { node } = await start(t);
  const cluster = new Cluster(settings({ endpoints: node.url }));
  const causes = new Causes();
  causes.note(cluster.pool.nodes[0], new Error("an earlier failure"));
  const stop = new AbortController();
  const stillQueued = () => Promise.resolve(void stop.abort());
  const wait = cluster.call({ ...post("/", {}), what: "wait", expect: () => true, causes, signals: [stop.signal], exchange: stillQueued });
  await assert.rejects(wait);
  assert.equal(causes.text, "");
});

test("a watch forgets the failures from before a message", async (t) => {
  const { node, client } = await start(t);
  node.override = (request) => {
    if (request.verb !== "watch") return false;
    if (node.seen("watch").length === 1) return noLeader(request);
    return Boolean(request.response.writeHead(200, { "content-type": "text/event-stream" }).end("id: 1\n\n"));
  };
  const texts: string[] = [];
  t.mock.method(Outage.prototype, "failed", (causes: Causes) => texts.push(causes.text));
  const stop = new AbortController();
  const watching = assert.rejects(client.watch({ signal: stop.signal }).next());
  await until("a stream has ended", () => texts.some((text) => text.includes("has ended")));
  stop.abort();
  await watching;
  assert.match(texts.find((text) => text.includes("has ended")) ?? "", /the stream has ended$/);
});

test("a poll that is refused gives the node no penalty, so calls still try it", async (t) => {
  const { pool, members } = new Cluster(settings({ endpoints: DEAD }));
  const failed = t.mock.method(pool, "failed");
  t.after(members.follow());
  await until("a poll has failed", () => failed.mock.callCount() > 0);
  assert.equal(failed.mock.calls[0]?.arguments[1], false);
});

test("a certificate of another CA may be that of the Raft port", { skip }, async (t) => {
  const node = await FakeNode.start(t, { cert: pem, key: pem });
  t.mock.method(Cluster.prototype, "attemptMs", () => HOUR_MS);
  await assert.rejects(new Client({ endpoints: node.url, patienceMs: 0 }).get("k"), /check the CA file, and that this is the API's port/);
});

for (const kind of ["wait", "watch", "mirror"] as const) {
  test(`in an outage, a ${kind} logs the node's answer`, async (t) => {
    const { node, logger, client } = await start(t);
    node.override = noLeader;
    const stop = new AbortController();
    t.after(() => stop.abort());
    const { signal } = stop;
    const running = {
      wait: () => client.withLease("job", { waitMs: Infinity, signal }, () => assert.fail()),
      watch: () => client.watch({ signal }).next(),
      mirror: () => client.mirror("", { signal }).next(),
    }[kind]();
    const warning = () => logger.lines.find((line) => line.includes("is failing"));
    await until("it logs", warning);
    assert.equal(warning()?.split("is failing, and keeps trying: ")[1], EXPECTED);
    stop.abort();
    await assert.rejects(running);
  });
}
