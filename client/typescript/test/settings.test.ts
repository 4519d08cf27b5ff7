import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { Client } from "../src/index.js";
import { settings } from "../src/settings.js";
import "./environment.js";

test("endpoints are read as people type them", () => {
  const { endpoints } = settings({ endpoints: [" a:7001, HTTP://A:7001/,", "http://[::1]:7001/sub/path/\r\n"] });
  assert.deepEqual(endpoints, ["http://a:7001", "http://[::1]:7001/sub/path"]);
  for (const endpoints of [
    "",
    "ftp://a",
    "http://a:1 http://b:1",
    "http:/a",
    "http://a:port",
    "http://a/v1/",
    "http://a/http://b",
  ]) {
    assert.throws(() => settings({ endpoints }), TypeError, endpoints);
  }
});

test("neither a client nor an error shows a secret", () => {
  const hidden = (value: unknown) => !inspect(value, { depth: null, showHidden: true }).includes("s3cret");
  assert.ok(hidden(new Client({ endpoints: "a", authToken: "s3cret" })));
  process.env.FENCEPOST_TLS_KEY = "-----BEGIN s3cret";
  for (const endpoints of ["https://a", "http://a?token=s3cret", "http://u:s3,cret@a"]) {
    assert.throws(
      () => new Client({ endpoints }),
      (error) => error instanceof TypeError && hidden(error),
    );
  }
});
