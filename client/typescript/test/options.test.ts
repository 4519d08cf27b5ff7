// Mistakes that a JavaScript program can make in options.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { Client } from "../src/index.js";
import { HOUR_MS, recorder } from "./fakenode.js";
import { shareNode } from "./realnode.js";

shareNode();

const client = new Client({ patienceMs: 300_000 });
const long = { ttlMs: HOUR_MS };

test("a misspelt or misplaced condition throws, names the right one, and writes nothing", async () => {
  const key = randomUUID();
  await client.withLease(key, long, async (lease) => {
    const version = await lease.put(key, "first");
    const names = [
      "if_version",
      "ifversion",
      "IfVersion",
      "ifVerison",
      "fiVersoin",
      "version",
      "expectedVersion",
      "ifMatch",
      "ifAbsent",
      "nx",
    ];
    const misspelt = [...names.map((name) => ({ [name]: 0 })), { options: { ifVersion: 0 } }, { headers: { "If-Match": "1" } }];
    const loose = lease as unknown as Record<"put" | "delete" | "txn", (...args: unknown[]) => Promise<unknown>>;
    const put = { op: "put", key, value: "second" };
    const mistakes = [
      ...[...misspelt, 0, 7, "0", null, true, [0], new Map([["ifVersion", 0]])].flatMap((options) => [
        () => loose.put(key, "second", options),
        () => loose.delete(key, options),
        () => loose.txn([put], options),
        () => client.txn([{ ...put, lease }] as never, options as never),
      ]),
      ...misspelt.flatMap((condition) => [
        () => loose.txn([{ ...put, ...condition }]),
        () => loose.txn([{ op: "delete", key, ...condition }]),
        () => client.txn([{ ...put, lease, ...condition }] as never),
      ]),
      () => loose.txn([put], { ifVersion: 0 }),
      () => loose.txn([{ ...put, ifVersion: () => 0 }]),
      () => loose.put(key, "second", {}, 0),
      () => loose.delete(key, undefined, { ifVersion: 0 }),
    ];
    for (const mistake of mistakes) await assert.rejects(mistake, { name: "TypeError", message: /ifVersion/ });
    for (const ifVersion of [null, NaN, false, -1, ""]) {
      await assert.rejects(loose.put(key, "second", { ifVersion }));
      await assert.rejects(loose.txn([{ ...put, ifVersion }]));
    }
    assert.equal((await client.get(key))?.version, version);
  });
});

test("once refuses a condition that it would ignore", async () => {
  for (const [options, right] of [
    [{ for: "a", at_most_once: true }, /write atMostOnce/],
    [{ for: "a", per_ms: 1000 }, /write perMs/],
    [{ per: 1000 }, /write perMs/],
    [{ perMs: 1000, value: "a" }, /write for/],
    [{ perMs: 1000, timeZone: "Asia/Tokyo" }, /write zone/],
    [{ for: "a", ifVersion: 0 }, /inside the job/],
    [1000, /perMs/],
    [null, /must be an object/],
  ] as const) {
    const ran = client.once(randomUUID(), options as never, () => assert.fail());
    await assert.rejects(ran, { name: "TypeError", message: right });
  }
});

test("other unknown options warn once, and keep working", async () => {
  const logger = recorder();
  const logged = new Client({ logger, patienceMs: 300_000, patience: 5 } as never);
  for (const key of [randomUUID(), randomUUID()]) {
    await logged.withLease(key, { ...long, ttl: 60_000 } as never, async (lease) => {
      await lease.put(key, "v", { content_type: "text/plain" } as never);
    });
  }
  assert.deepEqual(logger.lines, [
    'fencepost: new Client ignores the unknown option "patience": did you mean patienceMs?',
    'fencepost: withLease ignores the unknown option "ttl": did you mean ttlMs?',
    'fencepost: put ignores the unknown option "content_type": did you mean contentType?',
  ]);
});

test("an entry can be spread into an operation that has its condition", async () => {
  const key = randomUUID();
  const quiet = new Client({ logger: recorder(), patienceMs: 300_000 });
  await quiet.withLease(key, long, async (lease) => {
    await lease.put(key, "v");
    const entry = await quiet.get(key);
    assert.ok(entry);
    await lease.txn([{ ...entry, op: "put", ifVersion: entry.version }]);
  });
});

test("a value that is too large is refused with its size and the limit", async () => {
  const key = randomUUID();
  await client.withLease(key, long, async (lease) => {
    await assert.rejects(lease.put(key, Buffer.alloc(600_000)), { code: "too_large", message: /600,?000.*524,?288/ });
  });

  const ran = client.once(key, { for: "x".repeat(129) }, () => assert.fail());
  await assert.rejects(ran, /129 bytes, and the limit is 128/);
});
