import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";
import { pem, skip } from "./certificate.js";
import { FakeNode, HOUR_MS } from "./fakenode.js";

// It waits until the spares have filled half of the descriptors, takes all the rest, and then gets more.
// The holders alone must stay below that half, or no spare opens. Node itself takes about 24.
const program = `
  const { openSync, readdirSync } = require("node:fs");
  const { setTimeout: sleep } = require("node:timers/promises");
  const { Client } = require(${JSON.stringify(require.resolve("../src/index.js"))});
  const takeAll = () => {
    for (let count = 0; ; count++) {
      try { openSync("/dev/null"); } catch { return count; }
    }
  };
  (async () => {
    for (let i = 0; i < 30; i++) {
      const client = new Client({ tls: { ca: process.env.CA } });
      await new Promise((held) => client.withLease("job" + i, { ttlMs: ${HOUR_MS} }, () => new Promise(held)));
    }
    await sleep(5000);
    while (readdirSync("/proc/self/fd").length < 64) await sleep(100);
    console.log(takeAll());
    while (takeAll() === 0) await sleep(100);
    process.exit(0);
  })();
`;

test("the spares of 30 clients give way to the program", { skip: skip || process.platform !== "linux" }, async (t) => {
  const nodes = await Promise.all([1, 2, 3].map(() => FakeNode.start(t, { key: pem, cert: pem })));
  const env = { FENCEPOST_ENDPOINTS: nodes.map((node) => node.url).join(), CA: pem };
  const command = ["-c", 'ulimit -n 128 && exec "$0" --eval "$1"', process.execPath, program];
  const { stdout } = await promisify(execFile)("sh", command, { env, timeout: 120_000 });
  assert.ok(Number(stdout) >= 32, `the program could open ${stdout.trim()} files`);
});
