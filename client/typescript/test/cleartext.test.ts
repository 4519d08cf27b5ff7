// What a client says about an endpoint without TLS.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, type ClientOptions } from "../src/index.js";
import { FakeNode, recorder } from "./fakenode.js";

const cases: [options: ClientOptions, variable: string, named?: string][] = [
  [{ endpoints: "a:1", tlsFiles: { ca: "missing.pem" } }, "", "http://a:1"],
  [{ endpoints: "a:1", tls: { ca: "text" } }, "", "http://a:1"],
  [{ endpoints: "a:1" }, "missing.pem", "http://a:1"],
  [{ endpoints: "https://a:1,b:1,HTTP://c:1,b:1" }, "", "http://b:1, http://c:1"],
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

test("a TLS setting that can't be read gets only the warning", () => {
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
    new Client(Object.assign(options, { endpoints: "a:1", logger }));
    assert.equal(logger.lines.length, 1);
  }
});

test("a secure node's refusal of plain HTTP names the cure", async (t) => {
  const node = await FakeNode.start(t);
  node.override = ({ response }) => Boolean(response.writeHead(400).end("Client sent an HTTP request to an HTTPS server.\n"));
  const message = /accepts only TLS: write its endpoint with https:\/\//;
  await assert.rejects(new Client({ endpoints: node.url }).get("k"), { name: "RefusedError", status: 400, code: undefined, message });
});
