// What a fence tells the keeper of its lease.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Keeper } from "../src/keeper.js";
import { KeeperRef } from "../src/keeperref.js";
import { Fence } from "../src/postgres/fence.js";

test("the guard's refusal ends a lease whose deadline has passed unnoticed", () => {
  const reasons: string[] = [];
  const keeper = {
    granted: { name: "job", token: 7, slots: 1 },
    end: (reason: string) => reasons.push(reason),
    get ended() {
      return reasons.push("deadline"); // as a keeper does when it is asked
    },
  } as unknown as Keeper;
  Object.assign(keeper, { ref: new KeeperRef(keeper) });
  const fence = new Fence(keeper, {} as never, []);

  fence.explain(Object.assign(new Error("stale_token: token 7 is stale"), { code: "LF001" }));

  assert.deepEqual(reasons, ["stale_token"]);
});
