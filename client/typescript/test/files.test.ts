// What the conformance suite can't see of token files.
import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { test, type TestContext } from "node:test";
import { settings } from "../src/settings.js";
import "./environment.js";

function directoryWithToken(t: TestContext): string {
  const dir = mkdtempSync(`${tmpdir()}/fencepost`);
  t.after(() => rmSync(dir, { recursive: true }));
  writeFileSync(`${dir}/token`, "in-file\n");
  return dir;
}

test("a relative path outlasts chdir", async (t) => {
  const [dir, before] = [directoryWithToken(t), process.cwd()];
  process.chdir(dir);
  const { credentials } = settings({ authTokenFile: "token" });
  process.chdir(before);
  writeFileSync(`${dir}/token`, "second");
  await credentials.refresh(0, 60_000);
  assert.equal(credentials.token, "second");
});

test("an option overrides both variables", (t) => {
  const authTokenFile = `${directoryWithToken(t)}/token`;
  Object.assign(process.env, { FENCEPOST_AUTH_TOKEN_FILE: authTokenFile, FENCEPOST_AUTH_TOKEN: "" });
  assert.equal(settings({}).credentials.token, "in-file");
  process.env.FENCEPOST_AUTH_TOKEN = "variable";
  assert.equal(settings({ authToken: "option" }).credentials.token, "option");
  assert.equal(settings({ authTokenFile }).credentials.token, "in-file");
  assert.throws(() => settings({}), /not both/);
  assert.throws(() => settings({ authTokenFile: "fp_s3cret" }), /^TypeError: the token file must be the path of a file, not a token/);
});
