// A user's program, written for 0.2.0. It must compile and work with every later TypeScript client.
//
// Its argument is a prefix for its names. It prints whether it has run the job that all such programs share.
import assert from "node:assert/strict";
import { Client, FencepostError, LeaseLostError, RefusedError, withLease } from "fencepost";
import type { ClientOptions, Entry, Lease, LeaseOptions, OnceResult, Operation, Run } from "fencepost";

const name = String(process.argv[2]);
const draftKey = `${name}/draft`;
const finalKey = `${name}/final`;
const settings: ClientOptions = { endpoints: process.env.FENCEPOST_ENDPOINTS, authToken: process.env.FENCEPOST_AUTH_TOKEN, patienceMs: 180_000 };
const client = new Client(settings);
const options: LeaseOptions = { ttlMs: 3_600_000, waitMs: 180_000, holder: "TypeScript", metadata: { k: "v" } };

function refusedWith(code: string): (error: unknown) => boolean {
  return (error) => error instanceof RefusedError && error instanceof FencepostError && error.code === code;
}

const ended: Lease = await client.withLease(name, options, async (lease, signal) => {
  await assert.rejects(withLease(name, {}, () => "two holders"), refusedWith("lease_held"));
  const draft: number = await lease.put(draftKey, "größe", { ifVersion: 0, contentType: "text/plain", signal });
  const entry: Entry | undefined = await client.get(draftKey);
  assert.deepEqual([entry?.value.toString(), entry?.version, entry?.token], ["größe", draft, lease.token]);
  await assert.rejects(lease.delete(draftKey, { ifVersion: draft + 1 }), refusedWith("version_mismatch"));
  const operations: Operation[] = [
    { op: "put", key: finalKey, value: Uint8Array.of(0, 255) },
    { op: "delete", key: draftKey, ifVersion: draft },
    { op: "check", key: `${name}/frozen`, ifVersion: 0 },
  ];
  await lease.txn(operations);
  assert.equal(await client.get(draftKey), undefined);
  signal.throwIfAborted();
  return lease;
});
assert.throws(() => { ended.check(); }, LeaseLostError);

for await (const event of client.watch({ prefix: finalKey, kinds: ["kv"], from: ended.token })) {
  assert.deepEqual([event.kind, event.key, event.token], ["put", finalKey, ended.token]);
  break;
}

const once: OnceResult<string | undefined> = await client.once("shared-job", { for: "2026-12-26", ttlMs: 3_600_000 }, (_lease, _signal, run: Run) => run.value);
assert.equal(once.run.value, "2026-12-26");
console.log(`ran: ${String(once.ran)}`);
