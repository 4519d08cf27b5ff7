import assert from "node:assert/strict";
import { test } from "node:test";
import { type Lease, LeaseLostError, withLease } from "fencepost";
import { start } from "fencepost/testing";

/** Stands for your storage. It remembers the highest token that it has seen. */
class Store {
  token = 0;
  text = "";

  save(lease: Lease, text: string): void {
    if (lease.token < this.token) throw new Error("a newer holder has written");
    this.token = lease.token;
    this.text = text;
  }
}

test("a late write is refused", async (t) => {
  const server = await start(t);
  const db = new Store();
  const job = withLease("report", { ttlMs: 600_000 }, async (former) => {
    const successor = await server.replace("report");
    db.save(successor, "new");
    db.save(former, "late");
  });
  await assert.rejects(job, /a newer holder has written/);
  assert.equal(db.text, "new");
});

test("a revoked holder is told", async (t) => {
  const server = await start(t);
  let told = false;
  const job = withLease("report", { ttlMs: 600_000 }, async (_, signal) => {
    await server.revoke("report");
    told = signal.aborted;
  });
  await assert.rejects(job, LeaseLostError);
  assert.ok(told);
});
