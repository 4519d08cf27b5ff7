// The call for a leader. The conformance suite has its plain stops.
import assert from "node:assert/strict";
import { describe, test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import {
  Client,
  type LeadOptions,
  LeaseLostError,
  OutcomeUnknownError,
  type Problem,
  RefusedError,
  UnavailableError,
} from "../src/index.js";
import { FakeNode, HOUR_MS, recorder, refuse } from "./fakenode.js";

const LONGER_THAN_A_PAUSE_MS = 1200;
const long = { ttlMs: HOUR_MS };

async function start(t: TestContext) {
  const node = await FakeNode.start(t);
  const logger = recorder();
  const changes = () => node.requests.filter(({ message }) => message.method !== "GET").map(({ verb }) => verb);
  return { node, logger, changes, client: new Client({ endpoints: node.url, logger }) };
}

function refused(status: number, code?: string): RefusedError {
  const message = `${code ?? status}: the token belongs to another principal`;
  return new RefusedError(message, status, code ? ({ code } as Problem) : undefined);
}

void describe("lead", { concurrency: true }, () => {
  for (const error of [
    new LeaseLostError("job", 2, "deadline"),
    new UnavailableError("unavailable"),
    new OutcomeUnknownError("unknown"),
    refused(429, "too_many_requests"),
    refused(409, "token_not_issued"),
    refused(404),
  ]) {
    test(`logs and outlasts ${error.message}`, async (t) => {
      const { client, logger, changes } = await start(t);
      let terms = 0;
      assert.equal(await client.lead("job", long, () => (++terms === 1 ? Promise.reject(error) : terms)), 2);
      assert.ok(logger.lines.includes(`fencepost: the candidate for job tries again: ${error.message}`));
      assert.deepEqual(changes(), ["acquire", "release", "acquire", "release"]);
    });
  }

  for (const error of [new Error("mine"), refused(403, "forbidden"), refused(404, "not_found"), refused(403)]) {
    test(`passes on ${error.message}`, async (t) => {
      const { client, changes } = await start(t);
      let terms = 0;
      const leading = client.lead("job", long, () => (++terms === 1 ? Promise.reject(error) : terms));
      await assert.rejects(leading, (thrown) => thrown === error);
      assert.deepEqual(changes(), ["acquire", "release"]);
    });
  }

  const lost = new LeaseLostError("job", 2, "deadline");
  const group = (...members: unknown[]) => new AggregateError(members);

  test("outlasts a group if it would outlast each member", async (t) => {
    const { client, logger } = await start(t);
    const error = group(lost, group(new UnavailableError("unavailable"), refused(429, "too_many_requests")));
    error.errors.push(error);
    let terms = 0;
    assert.equal(await client.lead("job", long, () => (++terms === 1 ? Promise.reject(error) : terms)), 2);
    assert.ok(logger.lines.includes(`fencepost: the candidate for job tries again: ${lost.message}`));
  });

  for (const [what, error] of Object.entries({
    "no member": group(),
    "an empty group": group(lost, group()),
    "another error": group(lost, group(new Error("mine"))),
    "a wrapped loss": group(new Error("mine", { cause: lost })),
    "an abort while the lease is held": group(lost, AbortSignal.abort().reason),
  })) {
    test(`passes on a group with ${what}`, async (t) => {
      const { client } = await start(t);
      let terms = 0;
      const leading = client.lead("job", long, () => (++terms === 1 ? Promise.reject(error) : terms));
      await assert.rejects(leading, (thrown) => thrown === error);
    });
  }

  test("outlasts a group with the aborts that a loss has caused", async (t) => {
    const { node, client } = await start(t);
    node.override = ({ verb, response }) => verb === "k" && refuse(response, 409, { code: "stale_token", reason: "released" });
    let terms = 0;
    const result = await client.lead("job", long, (lease, signal) =>
      ++terms === 1 ? Promise.any([lease.put("k", "v"), setTimeout(HOUR_MS, 0, { signal })]) : terms,
    );
    assert.equal(result, 2);
  });

  test("runs work again that returns after a loss, but only once it has ended", async (t) => {
    const { node, client, changes } = await start(t);
    node.override = ({ verb, response }) => verb === "k" && refuse(response, 409, { code: "stale_token", reason: "released" });
    let terms = 0;
    const result = await client.lead("job", long, async (lease, signal) => {
      if (++terms > 1) return terms;
      await assert.rejects(lease.put("k", "v"), LeaseLostError);
      assert.ok(signal.aborted);
      await setTimeout(LONGER_THAN_A_PAUSE_MS);
      assert.deepEqual(changes(), ["acquire", "k"]);
      return terms;
    });
    assert.equal(result, 2);
  });

  test("passes on an error that follows a stop, even one that may pass", async (t) => {
    const { client, logger, changes } = await start(t);
    const stop = new AbortController();
    const error = new UnavailableError("the last write");
    const leading = client.lead("job", { ...long, signal: stop.signal }, () => {
      stop.abort();
      throw error;
    });
    await assert.rejects(leading, (thrown) => thrown === error);
    assert.deepEqual(changes(), ["acquire", "release"]);
    assert.deepEqual(logger.lines, []);
  });

  test("sends nothing under an aborted signal, whatever its reason", async (t) => {
    const { client, changes } = await start(t);
    const reason = new LeaseLostError("outer", 1, "deadline");
    const leading = client.lead("job", { signal: AbortSignal.abort(reason) }, () => undefined);
    await assert.rejects(leading, (thrown) => thrown === reason);
    assert.deepEqual(changes(), []);
  });

  test("tells a new cluster by its id, and releases no token there", async (t) => {
    const { node, client, changes } = await start(t);
    node.override = ({ verb, response }) => {
      response.setHeader("fencepost-cluster", node.seen("k").length > 0 ? "new" : "old");
      return verb === "k" && refuse(response, 409, { code: "wrong_lease" });
    };
    await assert.rejects(
      client.lead("job", long, (lease) => lease.put("k", "v")),
      { code: "wrong_lease" },
    );
    assert.deepEqual(changes(), ["acquire", "k", "acquire", "k", "release"]);
  });

  test("warns of waitMs, and waits all the same", async (t) => {
    const { node, client, logger } = await start(t);
    await client.lead("job", { ...long, waitMs: 0 } as LeadOptions, () => undefined);
    assert.match(logger.lines.join(), /lead ignores the unknown option "waitMs"/);
    assert.ok(node.seen("acquire")[0]?.body.wait_ms);
  });
});
