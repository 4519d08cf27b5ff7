// The client under bundlers and test runners. These tests need what `npm run prepare` builds.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { mkdirSync, mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { resolve } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { build } from "esbuild";
import { FakeNode, HOUR_MS, refuse } from "./fakenode.js";
import { shareNode } from "./realnode.js";

shareNode();

const root = resolve(__dirname, "../..");

function node(args: string[], env = process.env) {
  return promisify(execFile)(process.execPath, args, { env, timeout: 300_000 });
}

for (const format of ["esm", "cjs"] as const) {
  test(`a bundle in the format ${format} runs, and has one copy of the client`, async (t) => {
    const dir = mkdtempSync(`${tmpdir()}/fencepost`);
    t.after(() => rmSync(dir, { recursive: true }));
    mkdirSync(`${dir}/node_modules`);
    symlinkSync(root, `${dir}/node_modules/fencepost`);
    const contents = `
      import { RefusedError, withLease } from "fencepost";
      import { fenced } from "fencepost/pg";
      const same = require("fencepost").RefusedError === RefusedError;
      withLease("${randomUUID()}", { ttlMs: ${HOUR_MS} }, async (lease) => {
        const knowsLease = await fenced(lease, {}, () => {}).catch((error) => error.message.includes("must be a pg.Pool"));
        console.log("%s", same && knowsLease && lease.token > 0);
      });`;
    const outfile = `${dir}/bundle.${format === "esm" ? "mjs" : "cjs"}`;
    await build({ stdin: { contents, resolveDir: dir }, bundle: true, minify: true, platform: "node", format, outfile });
    assert.equal((await node([outfile])).stdout, "true\n");
  });
}

for (const when of ["before", "after"]) {
  test(`fake timers that are installed ${when} the client is loaded neither stop nor end a lease`, async (t) => {
    const fake = await FakeNode.start(t);
    fake.dueInMs = 10;
    // The first acquire needs a retry, and the read is answered after a renewal.
    fake.override = ({ verb, response }) => {
      if (verb === "acquire" && fake.seen(verb).length === 1) return refuse(response, 503, { code: "no_leader" });
      return verb === "k" && fake.seen("renew").length === 0 && refuse(response, 503, { code: "no_leader" });
    };
    const enable = 'timers.enable({ apis: ["setTimeout", "setInterval", "setImmediate", "Date"] });';
    const program = `
      const { timers } = require("node:test").mock;
      ${when === "before" ? enable : ""}
      const { Client } = require(${JSON.stringify(root)});
      ${when === "after" ? enable : ""}
      const client = new Client({ patienceMs: 300000 });
      client.withLease("job", { ttlMs: ${HOUR_MS} }, async (lease) => {
        timers.tick(${24 * HOUR_MS});
        lease.check();
        await client.get("k");
      }).then(() => console.log("kept"));`;
    assert.match((await node(["--eval", program], { FENCEPOST_ENDPOINTS: fake.url })).stdout, /kept/);
  });
}

test("a loss is logged even if the work exits at once", async (t) => {
  const fake = await FakeNode.start(t);
  fake.dueInMs = 0;
  fake.override = ({ verb, body, response }) =>
    verb === "renew" && refuse(response, 409, { code: "lease_lost", reason: "expired", token: body.token });
  const program = `require(${JSON.stringify(root)}).withLease("job", { ttlMs: ${HOUR_MS} }, (_, signal) =>
    new Promise(() => signal.addEventListener("abort", () => process.exit(0))));`;
  assert.match((await node(["--eval", program], { FENCEPOST_ENDPOINTS: fake.url })).stderr, /lease lost.*expired/);
});

test("without the permission to use the network, every call fails at once", async (t) => {
  const fake = await FakeNode.start(t);
  const program = `const { Client } = require(${JSON.stringify(root)});
    const logger = { warn: (line) => { console.error(line); process.exit(1); } }; // it has begun to wait out an outage
    for (const host of ["127.0.0.1", "localhost"]) {
      const client = new Client({ endpoints: host + ":${fake.port}", logger });
      const calls = [
        client.get("k"),
        client.withLease("job", { waitMs: Infinity }, () => {}),
        client.lead("job", {}, () => {}),
        client.watch().next(),
        client.mirror("").next(),
      ];
      for (const call of calls) call.catch((error) => console.log(error.name, error.message));
    }`;
  const { stdout } = await node(["--permission", `--allow-fs-read=${root}`, "--eval", program]);
  assert.equal(stdout.match(/^FencepostError .* run node with --allow-net$/gm)?.length, 10, stdout);
});
