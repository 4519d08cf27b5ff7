// When the client moves to the leader that answers name, and when it stays.
import assert from "node:assert/strict";
import { describe, test, type TestContext } from "node:test";
import { Cluster } from "../src/cluster.js";
import type { Purpose } from "../src/descriptors.js";
import { Endpoint } from "../src/endpoint.js";
import { Node } from "../src/node.js";
import { Scope } from "../src/scope.js";
import { settings } from "../src/settings.js";
import type * as Time from "../src/time.js";
import { pem, skip } from "./certificate.js";
import { FakeNode, refuse, until } from "./fakenode.js";

// An import would be read-only.
const time = module.require("../src/time.js") as typeof Time;

/** Starts a leader, and a client that uses a follower. The client's clock moves only with `clock.ms`. */
async function start(t: TestContext, { tls = true, followerUrl = "" } = {}) {
  const clock = { ms: 1 };
  t.mock.method(time, "now", () => clock.ms);
  const fake = await FakeNode.start(t, tls ? { key: pem, cert: pem } : undefined);
  const endpoints = [followerUrl || fake.url.replace(/\d+$/, "0"), fake.url];
  const cluster = new Cluster(settings({ endpoints, tls: tls ? { ca: pem } : undefined }));
  const { pool, hints } = cluster;
  const [follower, leader] = pool.nodes as [Node, Node];
  t.mock.getter(follower, "connected", () => true);
  t.mock.method(cluster.members, "includes", () => true);
  const signal = new Scope();
  t.after(() => signal.abort());
  await pool.pick(signal);

  /** Gives the client an answer of the follower, and returns whether a check is under way. */
  const hint = (purpose: Purpose = "call", url = fake.url): boolean => {
    pool.answered(follower);
    hints.follow(follower, { status: 200, headers: { "fencepost-leader": url }, body: Buffer.of() }, purpose, signal);
    return hints.checking;
  };
  const afterCheck = async (): Promise<Node> => {
    await until("the check has ended", () => !hints.checking);
    return pool.pick(signal);
  };
  return { clock, fake, cluster, pool, follower, leader, signal, hint, afterCheck };
}

void describe("leader hints", { skip }, () => {
  test("the client stays at the follower until the leader has answered one check", async (t) => {
    const { fake, pool, follower, leader, signal, hint, afterCheck } = await start(t);
    const exchange = t.mock.method(leader, "exchange");
    fake.override = () => true;
    hint();
    hint();
    await until("the check has arrived", () => fake.seen("readyz").length > 0);
    assert.equal(await pool.pick(signal), follower);
    fake.seen("readyz")[0]?.response.end();
    assert.equal(await afterCheck(), leader);
    assert.equal(exchange.mock.callCount(), 1);
  });

  for (const fault of ["resets", "is not ready"]) {
    test(`a leader that ${fault} is checked with backoff`, async (t) => {
      const { clock, fake, follower, leader, hint, afterCheck } = await start(t);
      fake.override = ({ response }) => (fault === "resets" ? response.destroy().destroyed : refuse(response, 503, {}));
      for (const seconds of [1, 2, 4, 8, 16, 32, 60, 60]) {
        assert.ok(hint());
        assert.equal(await afterCheck(), follower);
        clock.ms += seconds * 1000 - 1;
        assert.ok(!hint());
        clock.ms++;
      }
      fake.override = () => false;
      hint();
      assert.equal(await afterCheck(), leader);
    });
  }

  for (const silent of [false, true]) {
    test(`hints don't soon lead back to a leader that ${silent ? "fell silent" : "failed"}`, async (t) => {
      const { clock, pool, follower, leader, signal, hint, afterCheck } = await start(t);
      hint();
      assert.equal(await afterCheck(), leader);
      pool.failed(leader, silent);
      pool.failed(leader, false);
      assert.equal(await pool.pick(signal), follower);
      clock.ms += (silent ? 300_000 : 10_000) - 1;
      assert.ok(!hint());
      clock.ms++;
      assert.ok(hint());
    });
  }

  test("a renewal is not worth a TLS handshake", async (t) => {
    const { leader, signal, hint, afterCheck } = await start(t);
    assert.ok(!hint("renewal"));
    await leader.ping(signal);
    await until("the connection is idle", () => leader.hasIdleConnection);
    hint("renewal");
    assert.equal(await afterCheck(), leader);
  });

  test("a renewal is worth a plain connection", async (t) => {
    const { leader, hint, afterCheck } = await start(t, { tls: false });
    hint("renewal");
    assert.equal(await afterCheck(), leader);
  });

  test("a hint leads neither to an unknown URL nor past a gateway, but from member to member", async (t) => {
    const { pool, leader, hint, afterCheck } = await start(t);
    assert.ok(!hint("call", "not a URL"));
    const member = pool.configured.pop() as Endpoint;
    assert.ok(!hint());
    pool.members.push(member);
    assert.ok(!hint());
    pool.members.push(pool.configured.pop() as Endpoint);
    hint();
    assert.equal(await afterCheck(), leader);
  });

  test("a hint does not lead from TLS to plain HTTP", async (t) => {
    const { hint } = await start(t, { tls: false, followerUrl: "https://127.0.0.1:0" });
    assert.ok(!hint());
  });

  test("a client at the leader sends no check", async (t) => {
    const { follower, hint } = await start(t);
    assert.ok(!hint("call", follower.url.origin));
  });

  test("the outcome of a check does not undo a failover", async (t) => {
    const { cluster, pool, follower, hint, afterCheck } = await start(t);
    const other = new Endpoint(follower.url.origin, cluster.settings.credentials);
    pool.configured.unshift(other);
    assert.ok(hint());
    pool.failed(follower, false);
    assert.equal(await afterCheck(), other.nodes[0]);
  });

  test("a node is known by its name or its address", () => {
    const { credentials } = settings({});
    const isAt = (url: string, advertised: string) => new Node(new URL(url), "::1", credentials).isAt(advertised);
    assert.ok(isAt("https://n1.test.", "https://N1.test:443"));
    assert.ok(isAt("http://n1.test", "http://n1.test.:80"));
    assert.ok(isAt("https://all.test:7001", "https://[::1]:7001"));
    assert.ok(!isAt("https://n1.test:7001", "https://n1.test:7002"));
    assert.ok(!isAt("https://n1.test:7001/gateway", "https://n1.test:7001"));
  });
});
