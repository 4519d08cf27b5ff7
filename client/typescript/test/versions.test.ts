import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";

const INSTALLED = join(__dirname, "../../node_modules");
const PROGRAM = `
  import knex from "knex";
  import pg from "pg";
  import { poolOf } from ${JSON.stringify(join(__dirname, "../src/postgres/pools.js"))};
  for (const database of [new pg.Pool(), new pg.Pool(), knex({ client: "pg", connection: {} })]) poolOf(database);`;

test("an untested release of pg or knex gets one warning", (t) => {
  const project = mkdtempSync(join(tmpdir(), "fencepost-"));
  t.after(() => rmSync(project, { recursive: true }));
  writeFileSync(join(project, "main.mjs"), PROGRAM);
  for (const library of ["pg", "knex"]) cpSync(join(INSTALLED, library), join(project, "node_modules", library), { recursive: true });
  const warnings = (versions: Record<string, string>) => {
    for (const [library, version] of Object.entries(versions)) {
      const path = join(project, "node_modules", library, "package.json");
      writeFileSync(path, JSON.stringify({ ...(JSON.parse(readFileSync(path, "utf8")) as object), version }));
    }
    const { status, stderr } = spawnSync(process.execPath, [join(project, "main.mjs")], { env: { NODE_PATH: INSTALLED }, encoding: "utf8" });
    assert.equal(status, 0, stderr);
    return stderr.match(/(?<=fenced knows )\w+/g) ?? [];
  };

  assert.deepEqual(warnings({}), []);
  assert.deepEqual(warnings({ pg: "8.9.0", knex: "3.3.99" }), []);
  assert.deepEqual(warnings({ pg: "8.100.0", knex: "10.0.0" }), ["pg", "knex"]);
});
