// Names and keys that are no strings, which a JavaScript program gets from a variable that is not set.
import assert from "node:assert/strict";
import { test } from "node:test";
import { start } from "../src/testing.js";
import { HOUR_MS } from "./fakenode.js";
import "./realnode.js";

test("a name or key that is no string gets a TypeError that names the argument", async (t) => {
  const server = await start(t);
  const { client } = server;
  const work = () => assert.fail("the work ran");

  await client.withLease("job", { ttlMs: HOUR_MS }, async (lease) => {
    const calls: [argument: string, call: (wrong: string) => Promise<unknown>][] = [
      ["the lease's name", (name) => client.withLease(name, {}, work)],
      ["the lease's name", (name) => client.lead(name, {}, work)],
      ["the lease's name", (name) => client.once(name, { for: "today" }, work)],
      ["the lease's name", (name) => client.getLease(name)],
      ["the lease's name", (name) => server.revoke(name)],
      ["the lease's name", (name) => server.replace(name)],
      ["the key", (key) => client.get(key)],
      ["the key", (key) => lease.put(key, "value")],
      ["the key", (key) => lease.delete(key)],
      ["an operation's key", (key) => lease.txn([{ op: "delete", key }])],
      ["an operation's key", (key) => client.txn([{ op: "delete", key, lease }])],
    ];
    for (const [argument, call] of calls) {
      for (const wrong of [undefined, null, 7, ["job"], Symbol("job")]) {
        await assert.rejects(call(wrong as never), { name: "TypeError", message: new RegExp(`^${argument} must be a string`) });
      }
    }
  });
});

test('once does not take the number 7 for the lease "7"', async (t) => {
  const { client } = await start(t);
  const run = (name: unknown) => client.once(name as string, { for: "today", ttlMs: HOUR_MS }, () => {});
  await run("7");
  await assert.rejects(run(7), /^TypeError: the lease's name must be a string, but it is of type number$/);
});

test("a prefix or a key to list after must be a string, too", async (t) => {
  const { client } = await start(t);
  const wrong = {} as string;
  await assert.rejects(client.list({ prefix: wrong }).next(), /^TypeError: prefix must be a string/);
  await assert.rejects(client.list({ after: wrong }).next(), /^TypeError: after must be a string/);
  await assert.rejects(client.watch({ prefix: wrong, signal: AbortSignal.abort() }).next(), /^TypeError: prefix must be a string/);
});
