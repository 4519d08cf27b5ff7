import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { BUILT_IN, changesSession } from "../src/postgres/sessiontext.js";
import { firstAccess, type Kind, kindOf, mayAllowWrites, mustRunBare } from "../src/postgres/sqltext.js";

/** See testdata/sql/README.md. */
const VERDICTS: Record<Kind, string[]> = {
  begin: ["begin", "begin_with_settings"],
  commit: ["commit", "commit_and_chain"],
  rollback: ["rollback", "rollback_and_chain"],
  rollbackToSavepoint: ["rollback_to_savepoint"],
  setting: ["setting", "set_transaction", "set_read_only"],
  unfenceable: ["unfenceable"],
  other: ["plain", "release_savepoint"],
};

test("statements get the verdicts that all languages share", () => {
  const file = readFileSync(join(__dirname, "../../../../testdata/sql/statements.json"), "utf8");
  const { cases } = JSON.parse(file) as { cases: { text: string; dialect: string; verdict: string }[] };
  assert.notEqual(cases.length, 0);
  for (const { text, dialect, verdict } of cases) {
    if (dialect === "mysql") continue;
    const kind = kindOf(text);
    assert.ok(VERDICTS[kind].includes(verdict), `${JSON.stringify(text)}: got ${kind}, want ${verdict}`);
  }
});

test("a LOCK before the snapshot is found as in all languages", () => {
  const file = readFileSync(join(__dirname, "../../../../testdata/sql/locks.json"), "utf8");
  const { cases } = JSON.parse(file) as { cases: { text: string; first: string }[] };
  assert.notEqual(cases.length, 0);
  for (const { text, first } of cases) assert.equal(firstAccess(text), first, text);
});

test("a change to the session is found as in all languages", () => {
  const file = readFileSync(join(__dirname, "../../../../testdata/sql/sessions.json"), "utf8");
  const { gaps, cases } = JSON.parse(file) as { gaps: string[]; cases: { text: string; dialect: string; changes: boolean }[] };
  assert.notEqual(cases.length, 0);
  for (const { text, dialect, changes } of cases) {
    if (dialect !== "postgres") continue;
    const spread = gaps.map((gap) => gap + text.replaceAll(" ", gap) + gap);
    for (const variant of [text, ...spread.flatMap((one) => [one.toUpperCase(), one.toLowerCase()])]) {
      assert.equal(changesSession(variant), changes, variant);
    }
  }
});

test("the built-ins are those of all languages", () => {
  const words = readFileSync(join(__dirname, "../../../../testdata/sql/builtins.txt"), "utf8").trim().split("\n");
  assert.equal(BUILT_IN.source, `^(${words.join("|")})$`);
});

test("a word in a comment is no option", () => {
  assert.equal(mustRunBare("DECLARE c CURSOR /* with hold */ FOR SELECT 1"), true);
  assert.equal(mayAllowWrites("SELECT 1 -- read write"), false);
});

test("long queries are recognized", () => {
  assert.equal(kindOf(`SELECT E'${"a\\'; END".repeat(100_000)}'`), "other");
  assert.equal(kindOf(`INSERT INTO a VALUES ${"('; COMMIT'), ".repeat(100_000)} ('');`), "other");
});
