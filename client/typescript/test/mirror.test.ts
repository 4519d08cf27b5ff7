// What the conformance suite can't see of a mirror: its generator, its objects, and the process around it.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import type { ServerResponse } from "node:http";
import { test, type TestContext } from "node:test";
import { promisify } from "node:util";
import { Cluster } from "../src/cluster.js";
import { Client, type MirrorView, RefusedError } from "../src/index.js";
import { Replica } from "../src/replica.js";
import { settings } from "../src/settings.js";
import { Unanswered } from "../src/unanswered.js";
import { watch } from "../src/watch.js";
import { FakeNode, HOUR_MS, until } from "./fakenode.js";

const RESET = { reset: true, cluster_id: "c" };

function key(name: string, version = 1) {
  return { key: name, content_type: "text/plain", version, value_base64: btoa("v") };
}

function step(index: number, changes: object): string {
  return `event: changes\ndata: ${JSON.stringify(changes)}\nid: ${index}\n\n`;
}

/** Starts a node that begins each mirror with this step, and leaves the stream open. */
async function serve(t: TestContext, first = step(1, RESET)) {
  const node = await FakeNode.start(t);
  const streams: ServerResponse[] = [];
  node.override = ({ verb, response }) => {
    if (verb !== "mirror") return false;
    response.writeHead(200, { "content-type": "text/event-stream" }).write(first);
    streams.push(response);
    return true;
  };
  const closed = () => until("the streams are closed", () => streams.every((stream) => stream.destroyed));
  return { node, streams, closed, client: new Client({ endpoints: node.url }) };
}

async function next(views: AsyncGenerator<MirrorView, void>): Promise<MirrorView> {
  const { value } = await views.next();
  assert.ok(value);
  return value;
}

test("a process exits once it has left a mirror's loop", async (t) => {
  const { node } = await serve(t);
  const program = `
    const { Client } = require(${JSON.stringify(require.resolve("../src/index.js"))});
    for await (const view of new Client({ endpoints: "${node.url}" }).mirror("")) { console.log(view.current); break; }`;
  const { stdout } = await promisify(execFile)(process.execPath, ["--eval", `(async () => {${program}})()`], { signal: t.signal });
  assert.match(stdout, /true/);
});

test("an abort closes a mirror's stream, while the loop is busy or waiting", async (t) => {
  const { client, closed } = await serve(t);
  const controller = new AbortController();
  const busy = client.mirror("", { signal: controller.signal });
  const waiting = client.mirror("", { signal: controller.signal });
  await next(busy);
  await next(waiting);
  const rejected = assert.rejects(waiting.next(), /^Error: enough$/);
  controller.abort(new Error("enough"));
  await rejected;
  await closed();
  await assert.rejects(busy.next(), /^Error: enough$/);
});

test("after an abort, a mirror yields no view that it still had", async (t) => {
  const { client, streams } = await serve(t);
  const controller = new AbortController();
  const views = client.mirror("", { signal: controller.signal });
  await next(views);
  streams[0]?.end(step(2, { keys: [key("a")] }));
  await until("the mirror has read the step, and has reconnected", () => streams.length > 1);
  controller.abort(new Error("enough"));
  await assert.rejects(views.next(), /^Error: enough$/);
});

test("an error that is thrown into a mirror ends it", async (t) => {
  const { client, closed } = await serve(t);
  const views = client.mirror("");
  await next(views);
  await assert.rejects(views.throw(new Error("enough")), /^Error: enough$/);
  await closed();
});

test("a refusal waits for a busy loop, and follows the last view", async (t) => {
  const { client, streams, closed } = await serve(t);
  const views = client.mirror("");
  await next(views);
  streams[0]?.write(`${step(2, { keys: [key("a")] })}event: refused\ndata: {"status":413,"code":"too_large","title":"large"}\n\n`);
  await closed();
  const { index, current } = await next(views);
  assert.deepEqual({ index, current }, { index: 2, current: false });
  await assert.rejects(views.next(), { name: "RefusedError", code: "too_large", status: 413 });
});

test("a view is read-only, and takes any name", async (t) => {
  const metadata: unknown = JSON.parse('{"__proto__":"x"}');
  const holders = [{ lease: "__proto__", token: 3, holder: "h", metadata }];
  const { client, streams } = await serve(t, step(5, { ...RESET, keys: [key("__proto__")], holders }));
  const views = client.mirror("");
  t.after(() => views.return());
  const first = await next(views);
  const entry = first.keys.get("__proto__");
  const list = first.leases.get("__proto__");
  assert.ok(entry && list?.[0]);
  for (const part of [first, entry, list, list[0], list[0].metadata]) assert.ok(Object.isFrozen(part));
  assert.deepEqual(Object.entries(list[0].metadata), [["__proto__", "x"]]);

  entry.value.fill(0);
  (first.keys as Map<string, unknown>).clear();
  streams[0]?.write(step(6, { keys: [key("constructor")] }));
  const second = await next(views);
  assert.deepEqual([...second.keys].map(([name, { value }]) => `${name}=${value.toString()}`), ["__proto__=v", "constructor=v"]);
});

test("a mirror's prefix must be a string", async () => {
  const views = new Client({ endpoints: "127.0.0.1:1" }).mirror({ prefix: "a" } as never, { signal: AbortSignal.abort() });
  await assert.rejects(views.next(), /^TypeError: prefix must be a string/);
});

test("a malformed message fails its stream, and leaves the view as it was", () => {
  const { pool } = new Cluster(settings({ endpoints: "127.0.0.1:1" }));
  const replica = new Replica(pool, () => {});
  const take = (data: string, id = "2") => replica.take({ event: "changes", data, id });
  assert.throws(() => take("{}"), /does not begin with a reset/);
  take(JSON.stringify(RESET), "1");
  assert.throws(() => take("<html>"), /not fencepost's/);
  assert.throws(() => take("{}", "x"), /not fencepost's/);
  assert.throws(() => take(JSON.stringify({ keys: [key("a")], ended: [null] })), TypeError);
  const view = replica.takeView();
  assert.deepEqual([view?.index, view?.keys.size], [1, 0]);
});

test("old nodes are skipped without a pause, and end a mirror only if no endpoint is down", () => {
  const tooOld = new RefusedError("old", 404, { code: "not_found", status: 404, title: "old" } as never);
  const { pool } = new Cluster(settings({ endpoints: "127.0.0.1:1,127.0.0.1:2" }));
  const [a, b] = pool.nodes;
  const replica = new Replica(pool, () => {});
  assert.equal(replica.failed(tooOld, a), "now");
  assert.equal(replica.failed(tooOld, a), "after backoff");
  assert.equal(replica.failed(new Error("down"), a), undefined);
  assert.equal(replica.failed(tooOld, b), "now");
  replica.take({ event: "changes", data: JSON.stringify(RESET), id: "1" });
  assert.equal(replica.failed(tooOld, a), "now");
  assert.throws(() => replica.failed(tooOld, b), /upgrade the nodes/);

  // The name has not been looked up, so it has no address.
  const unresolved = new Cluster(settings({ endpoints: "127.0.0.1:1,localhost:2" })).pool;
  assert.equal(new Replica(unresolved, () => {}).failed(tooOld, unresolved.nodes[0]), "now");
});

test("an answer moves only the streams of other nodes that were asked before", () => {
  const { nodes } = new Cluster(settings({ endpoints: "127.0.0.1:1,127.0.0.1:2,127.0.0.1:3" })).pool;
  const attempts = nodes.map((node, i) => ({ node, token: "", sent: { elapsedMs: 9000 - 2000 * i } as never }));
  const moved: string[] = [];
  const unanswered = new Unanswered();
  for (const attempt of attempts) {
    attempt.node.onOvertaken.add(() => moved.push(attempt.node.url.port));
    unanswered.timedOut(attempt);
  }
  assert.ok(attempts[1]);
  unanswered.answered({ ...attempts[1], sent: { elapsedMs: 6000 } as never });
  assert.deepEqual(moved, ["1"]);
});

test("a watch stays if its node has delivered what a slow loop has not read yet", async (t) => {
  const server = await FakeNode.start(t);
  server.override = ({ verb, response }) => {
    if (verb === "watch") response.writeHead(200, { "content-type": "text/event-stream" }).write('data: {"index":1}\nid: 1\n\n');
    return verb === "watch";
  };
  const cluster = new Cluster(settings({ endpoints: server.url }));
  const [node] = cluster.pool.nodes;
  assert.ok(node);
  const open = t.mock.method(node, "open");
  const events = watch(cluster, {});
  t.after(() => events.return());
  await events.next();
  const response = await open.mock.calls.findLast((call) => call.arguments[0].purpose === "wait")?.result;
  server.seen("watch").at(-1)?.response.write("id: 2\n\n");
  await until("the bytes have arrived", () => response?.readableLength);

  for (const listener of node.onOvertaken) listener(Infinity);
  assert.equal(node.onOvertaken.size, 1);
  await events.return();
  assert.equal(node.onOvertaken.size, 0);
});

test("a renewal that another node answers moves a mirror", async (t) => {
  const silent = await serve(t);
  const other = await serve(t, step(2, RESET));
  const client = new Client({ endpoints: `${silent.node.url},${other.node.url}` });
  const serveMirrors = silent.node.override;
  silent.node.override = (request) => request.verb === "renew" || serveMirrors(request);
  silent.node.dueInMs = 0;
  // The mirror would also leave after its own timeout. The error tells the two causes apart.
  const failed = t.mock.method(Replica.prototype, "failed");
  const views = client.mirror("");
  t.after(() => views.return());
  await next(views);
  await client.withLease("job", { ttlMs: HOUR_MS }, () => until("the mirror moves", () => other.streams.length > 0));
  assert.match(String(failed.mock.calls[0]?.arguments[0]), /another node has answered/);
});
