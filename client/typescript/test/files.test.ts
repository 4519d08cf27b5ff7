// What the conformance suite can't see of token files and TLS files.
import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { test, type TestContext } from "node:test";
import { settings } from "../src/settings.js";
import { pem, skip } from "./certificate.js";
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

test("the error for a file in UTF-16 says to save it as UTF-8", { skip }, (t) => {
  const dir = directoryWithToken(t);
  const token = `${dir}/token`;
  const utf8 = `${dir}/utf8.pem`;
  const utf16 = `${dir}/utf16.pem`;
  writeFileSync(token, "\uFEFFin-file\r\n", "utf16le");
  writeFileSync(utf8, pem);
  writeFileSync(utf16, `\uFEFF${pem}`, "utf16le");

  assert.throws(() => settings({ authTokenFile: token }), /the token file .* save it as UTF-8/);
  for (const tlsFiles of [{ ca: utf16 }, { cert: utf16, key: utf8 }, { cert: utf8, key: utf16 }]) {
    assert.throws(() => settings({ authToken: "", tlsFiles }), /utf16\.pem.* save it as UTF-8/);
  }
});
