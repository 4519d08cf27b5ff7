// The fixture, on the real program.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Client, LeaseLostError, withLease } from "../src/index.js";
import { start } from "../src/testing.js";
import { program } from "./realnode.js";

const long = { ttlMs: 3_600_000 };

function setVariables(t: TestContext, variables: Record<string, string>): void {
  const before = { ...process.env };
  Object.assign(process.env, variables);
  t.after(() => {
    for (const name of Object.keys(variables)) delete process.env[name];
    Object.assign(process.env, before);
  });
}

function directory(t: TestContext): string {
  const dir = mkdtempSync(join(tmpdir(), "fencepost-test-"));
  t.after(() => rmSync(dir, { recursive: true }));
  return dir;
}

test("a revoked holder knows at once, and one at another server is left alone", async (t) => {
  const [first, second] = [await start(t), await start(t)];
  await first.client.withLease("job", long, async (other) => {
    const work = withLease("job", long, async (_, signal) => {
      await second.revoke("job");
      assert.ok(signal.aborted);
      await withLease("job", {}, () => {});
    });
    await assert.rejects(work, LeaseLostError);
    other.check();
  });
});

test("a replaced holder believes until it writes", async (t) => {
  const server = await start(t);
  const warn = t.mock.method(console, "warn", () => {});
  const work = withLease("job", long, async (former, signal) => {
    const successor = await server.replace("job");
    await successor.put("report", "new");
    assert.ok(!signal.aborted);
    assert.doesNotMatch(JSON.stringify(warn.mock.calls.map((call) => call.arguments)), /lease that it holds/);
    await assert.rejects(former.put("report", "late"), LeaseLostError);
    await successor.put("report", "newer");
  });
  await assert.rejects(work, LeaseLostError);
  assert.equal(execFileSync(program, ["kv", "get", "report"]).toString().trim(), "newer");
});

test("a replaced holder outlasts a blocked event loop", async (t) => {
  const server = await start(t);
  let believed: boolean | undefined;
  // On a machine that stalls, the lease may end before it is replaced.
  for (let attempt = 0; attempt < 50 && believed === undefined; attempt++) {
    const name = `job${attempt}`;
    const work = withLease(name, { ttlMs: 500 }, async (former, signal) => {
      await server.replace(name);
      former.check();
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1000);
      believed = !signal.aborted;
    });
    await work.catch(() => {});
  }
  assert.equal(believed, true);
});

test("a waiter gets the lease after the successor", async (t) => {
  const server = await start(t);
  const work = withLease("job", long, async (former) => {
    const standby = withLease("job", { ...long, waitMs: 120_000 }, (lease) => lease.token);
    for await (const event of server.client.watch({ from: former.token })) if (event.kind === "queued") break;
    const successor = await server.replace("job");
    await server.revoke("job", { token: successor.token });
    assert.ok((await standby) > successor.token);
  });
  await assert.rejects(work, LeaseLostError);
});

test("a name that nobody holds is an error", async (t) => {
  const server = await start(t);
  await assert.rejects(server.revoke("jbo"), /nobody holds lease "jbo"/);
  await assert.rejects(server.replace("jbo"), /nobody holds lease "jbo"/);
  await server.stop();
  await assert.rejects(server.revoke("job"), /stopped/);
});

test("the developer's settings reach nobody", async (t) => {
  let requests = 0;
  const real = createServer((_, response) => response.writeHead(400).end(String(++requests)));
  await new Promise<void>((listening) => real.listen(0, "127.0.0.1", listening));
  t.after(() => real.close());
  const data = directory(t);
  const endpoint = `127.0.0.1:${(real.address() as AddressInfo).port}`;
  setVariables(t, { FENCEPOST_ENDPOINTS: endpoint, FENCEPOST_AUTH_TOKEN: "secret", FENCEPOST_DATA_DIR: data });
  const before = { ...process.env };
  const madeOnImport = new Client();

  for (let round = 0; round < 2; round++) {
    const server = await start();
    assert.equal(process.env.FENCEPOST_AUTH_TOKEN, undefined);
    assert.equal(await madeOnImport.get("report"), undefined);
    await withLease("job", long, (lease) => lease.put("report", "mine"));
    assert.ok(await server.client.get("report"));
    await server.stop();
  }

  assert.deepEqual([requests, readdirSync(data), { ...process.env }], [0, [], before]);
});

test("a server that nobody stops ends with its process", async (t) => {
  const data = directory(t);
  const code = `require(process.argv[1]).start().then(() => console.log(fs.readdirSync(os.tmpdir()).length))`;
  const env = { ...process.env, TMPDIR: data };
  assert.equal(execFileSync(process.execPath, ["-e", code, join(__dirname, "../src/testing.js")], { env }).toString().trim(), "1");
  for (let i = 0; i < 6000 && readdirSync(data).length > 0; i++) await setTimeout(20);
  assert.deepEqual(readdirSync(data), []);
});

test("a missing program is explained", async (t) => {
  const empty = directory(t);
  setVariables(t, { PATH: empty, FENCEPOST_BIN: "" });
  for (const [path, problem] of Object.entries({ "": "not on the PATH", [join(empty, "none")]: "not a program" })) {
    process.env.FENCEPOST_BIN = path;
    await assert.rejects(start(), new RegExp(`${problem}.*make build.*FENCEPOST_BIN`));
  }
});
