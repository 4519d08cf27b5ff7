// Which endpoints use TLS, and what a client says about those that don't.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, type ClientOptions } from "../src/index.js";
import { settings } from "../src/settings.js";
import { FakeNode, recorder } from "./fakenode.js";

const cases: [options: ClientOptions, variable: string, named?: string][] = [
  [{ endpoints: "http://a:1", tlsFiles: { ca: "missing.pem" } }, "", "http://a:1"],
  [{ endpoints: "http://a:1,b:1", tls: { ca: "text" } }, "", "http://a:1"],
  [{ endpoints: "http://a:1" }, "missing.pem", "http://a:1"],
  [{ endpoints: "https://a:1,http://b:1,HTTP://c:1,http://b:1,d:1" }, "", "http://b:1, http://c:1"],
  [{ endpoints: "a:1", authToken: "s3cret" }, " "],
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
  assert.equal(endpoints({ endpoints: "a:1,https:1", authToken: "s3cret" }), "http://a:1 http://https:1");

  const { env } = process;
  t.after(() => (process.env = env));
  process.env = { FENCEPOST_TLS_CA: "missing.pem" };
  assert.throws(() => endpoints({ endpoints: "a:1" }), /missing\.pem/);
  assert.equal(endpoints({}), "http://127.0.0.1:7001 http://127.0.0.1:7002 http://127.0.0.1:7003");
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
