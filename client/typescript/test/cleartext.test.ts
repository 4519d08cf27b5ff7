// Which endpoints use TLS, and what a client says about those that don't.
import assert from "node:assert/strict";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { test } from "node:test";
import { rootCertificates } from "node:tls";
import { Client, type ClientOptions } from "../src/index.js";
import { settings } from "../src/settings.js";
import { FakeNode, recorder } from "./fakenode.js";

const cases: [options: ClientOptions, variable: string, named?: string][] = [
  [{ endpoints: "http://a:1", tlsFiles: { ca: "missing.pem" } }, "", "http://a:1"],
  [{ endpoints: "http://a:1,b:1", tls: { ca: "text" } }, "", "http://a:1"],
  [{ endpoints: "http://a:1" }, "missing.pem", "http://a:1"],
  [{ endpoints: "https://a:1,http://b:1,HTTP://c:1,http://b:1,d:1" }, "", "http://b:1, http://c:1"],
  [{ endpoints: "http://a:1", tls: {} }, "", "http://a:1"],
  [{ endpoints: "a:1", authToken: "s3cret" }, " "],
  [{ endpoints: "http://a:1,b:1", authToken: "s3cret" }, ""],
  [{ endpoints: "a:1", tlsFiles: { ca: undefined } }, "missing.pem"],
  [{ endpoints: "https://a:1", tls: { minVersion: "TLSv1.3" } }, ""],
];

test("a client warns once if TLS was meant", (t) => {
  t.after(() => delete process.env.FENCEPOST_TLS_CA);
  for (const [options, variable, named] of cases) {
    process.env.FENCEPOST_TLS_CA = variable;
    const logger = recorder();
    new Client({ ...options, logger });
    const warning = `fencepost: endpoint ${named} does not use TLS, so requests and any auth token travel in clear text; write it with https://`;
    assert.deepEqual(logger.lines, named ? [warning] : [], JSON.stringify(options));
  }
});

test("an endpoint without a scheme uses TLS if anything else does", (t) => {
  const tls = { minVersion: "TLSv1.3" } as const;
  const endpoints = (options: ClientOptions) => settings(options).endpoints.join(" ");
  assert.equal(endpoints({ endpoints: " a:1 , [::1]:1/sub,http://b:1", tls }), "https://a:1 https://[::1]:1/sub http://b:1");
  assert.equal(endpoints({ endpoints: ["a:1", " HTTPS://b:1"] }), "https://a:1 https://b:1");
  assert.equal(endpoints({ endpoints: "a:1,https:1" }), "http://a:1 http://https:1");

  const { env } = process;
  t.after(() => (process.env = env));
  process.env = { FENCEPOST_TLS_CA: "missing.pem" };
  assert.throws(() => endpoints({ endpoints: "a:1" }), /missing\.pem/);
  assert.equal(endpoints({}), "http://127.0.0.1:7001 http://127.0.0.1:7002 http://127.0.0.1:7003");
});

test("an auth token means TLS unless all endpoints without a scheme are loopback", () => {
  const endpoints = (endpoints: string) => settings({ endpoints, authToken: "s3cret" }).endpoints.join(" ");
  for (const text of ["localhost", "LocalHost:1/sub", "127.0.0.1:1", "127.255.0.9/", "[::1]", "[::1]:1"]) {
    assert.match(endpoints(text), /^http:/, text);
  }
  const names = ["a:1", "a/localhost", "localhost.:1", "a.localhost", "localhost.a", "127.0.0.1.a", "127.a"];
  const addresses = ["128.0.0.1", "0.0.0.0:1", "127.1", "127.0.0.01", "0x7f.0.0.1", "2130706433", "[0::1]", "[::ffff:127.0.0.1]:1"];
  for (const text of [...names, ...addresses]) assert.match(endpoints(text), /^https:/, text);

  assert.equal(endpoints("localhost:1,a:1,http://b:1"), "https://localhost:1 https://a:1 http://b:1");
  assert.equal(endpoints("localhost:1,http://b:1"), "http://localhost:1 http://b:1");
});

test("an auth token from any source means TLS, but an empty one does not", (t) => {
  using dir = mkdtempDisposableSync(`${tmpdir()}/fencepost`);
  const file = `${dir.path}/token`;
  writeFileSync(file, "s3cret");
  const { env } = process;
  t.after(() => (process.env = env));
  const endpoint = (options: ClientOptions, variables: NodeJS.ProcessEnv) => {
    process.env = variables;
    return settings({ endpoints: "a:1", ...options }).endpoints[0];
  };

  assert.equal(endpoint({ authTokenFile: file }, {}), "https://a:1");
  assert.equal(endpoint({}, { FENCEPOST_AUTH_TOKEN_FILE: file }), "https://a:1");
  assert.equal(endpoint({}, { FENCEPOST_AUTH_TOKEN: "s3cret", FENCEPOST_TLS_CA: "" }), "https://a:1");
  assert.equal(endpoint({}, { FENCEPOST_AUTH_TOKEN: " ", FENCEPOST_AUTH_TOKEN_FILE: "" }), "http://a:1");
  assert.equal(endpoint({ authToken: "" }, { FENCEPOST_AUTH_TOKEN: "s3cret" }), "http://a:1");
  assert.equal(endpoint({ endpoints: undefined, authToken: "s3cret" }, {}), "http://127.0.0.1:7001");
});

test("any object as tls is a TLS setting, and true is refused", () => {
  const endpoint = (tls: unknown, endpoints = "a:1") => settings({ endpoints, tls } as ClientOptions).endpoints[0];
  for (const tls of [{}, { ca: undefined }, { ca: "" }]) assert.equal(endpoint(tls), "https://a:1");
  for (const tls of [false, null, undefined]) assert.equal(endpoint(tls), "http://a:1");
  assert.deepEqual(settings({ endpoints: "a:1", tlsFiles: { ca: undefined } }).endpoints, ["http://a:1"]);
  for (const endpoints of ["a:1", "http://a:1", "https://a:1"]) {
    for (const tls of [true, "true", 1]) assert.throws(() => endpoint(tls, endpoints), /^TypeError: tls must be an object.*tls: \{\}/);
  }
});

test("tls: false does not hide the CA file", () => {
  using dir = mkdtempDisposableSync(`${tmpdir()}/fencepost`);
  const [ca = ""] = rootCertificates;
  writeFileSync(`${dir.path}/ca.pem`, ca);
  const options: object = { endpoints: "a:1", tls: false, tlsFiles: { ca: `${dir.path}/ca.pem` } };
  assert.deepEqual(settings(options).credentials.tlsOptions, { ca });
});

test("beside http://, a TLS setting that can't be read gets only the warning", () => {
  const unreadable = {
    get ca(): string {
      throw new Error("no such file");
    },
  };
  class Options {
    get tls() {
      return { ca: unreadable.ca };
    }
  }
  for (const options of [{ tls: unreadable }, { tlsFiles: unreadable }, new Options()]) {
    const logger = recorder();
    new Client(Object.assign(options, { endpoints: "http://a:1", logger }));
    assert.equal(logger.lines.length, 1);
  }
});

test("a secure node's refusal of plain HTTP names the cure", async (t) => {
  const node = await FakeNode.start(t);
  node.override = ({ response }) => Boolean(response.writeHead(400).end("Client sent an HTTP request to an HTTPS server.\n"));
  const message = /accepts only TLS: write its endpoint with https:\/\//;
  await assert.rejects(new Client({ endpoints: node.url }).get("k"), { name: "RefusedError", status: 400, code: undefined, message });
});
