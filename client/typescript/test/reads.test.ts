// Reading leases, listing keys, and transactions under several leases.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { Client, LeaseLostError } from "../src/index.js";
import { HOUR_MS, recorder } from "./fakenode.js";
import { shareNode } from "./realnode.js";

shareNode();

const client = new Client({ patienceMs: 300_000, logger: recorder() });
const long = { ttlMs: HOUR_MS };

async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const list = [];
  for await (const item of items) list.push(item);
  return list;
}

test("getLease says who holds a lease", async () => {
  const name = `${randomUUID()}/ü ?`;
  assert.equal(await client.getLease(name), undefined);
  await client.withLease(name, { ...long, holder: "me", metadata: { url: "here" } }, async (lease) => {
    const info = await client.getLease(name);
    assert.deepEqual([info?.held, info?.holder, info?.token, info?.metadata], [true, "me", lease.token, { url: "here" }]);
  });
  assert.equal((await client.getLease(name))?.held, false);
});

test("list yields the keys of all pages in order", async () => {
  const prefix = `${randomUUID()}/a+b &`;
  const keys = Array.from({ length: 1010 }, (_, i) => `${prefix}${1000 + i}`);
  await client.withLease(randomUUID(), long, async (lease) => {
    for (let i = 0; i < keys.length; i += 128) {
      await lease.txn(keys.slice(i, i + 128).map((key) => ({ op: "put", key, value: key })));
    }
  });
  const listed = await all(client.list({ prefix }));
  assert.deepEqual(
    listed.map(({ key }) => key),
    keys,
  );
  assert.ok(listed.every((entry) => !("value" in entry)));
  const last = await all(client.list({ prefix, after: keys.at(-2), values: true }));
  assert.deepEqual(
    last.map(({ value }) => value.toString()),
    keys.slice(-1),
  );
  assert.throws(() => client.list(prefix as never), /prefix/);
});

test("a transaction writes under several leases, or not at all", async () => {
  const from = randomUUID();
  const to = randomUUID();
  await client.withLease(from, long, async (a) => {
    const inner = client.withLease(to, long, async (b, signal) => {
      const move = (value: string, ifVersion?: number) =>
        client.txn([
          { op: "put", lease: a, key: from, value },
          { op: "put", lease: b, key: to, value, ifVersion },
          { op: "check", key: `${from}/frozen`, ifVersion: 0 },
        ]);
      await move("first", 0);
      assert.deepEqual([(await client.get(from))?.lease, (await client.get(to))?.lease], [from, to]);
      await assert.rejects(move("second", 0), { code: "version_mismatch" });
      await assert.rejects(client.txn([{ op: "delete", key: to }] as never), /needs a lease/);
      await assert.rejects(a.txn([{ op: "delete", key: to, lease: b }] as never), /client\.txn/);

      const released = await fetch(`${process.env.FENCEPOST_ENDPOINTS}/v1/leases/${to}/release`, {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify({ token: b.token }),
      });
      assert.equal(released.status, 200);
      await assert.rejects(move("third"), { name: "LeaseLostError", lease: to });
      assert.ok(signal.aborted);
    });
    await assert.rejects(inner, LeaseLostError);
    a.check();
  });
  assert.equal((await client.get(from))?.value.toString(), "first");
});
