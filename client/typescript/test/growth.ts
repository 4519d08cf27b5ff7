// Counts what stays of a job that starts its own next run.
import assert from "node:assert/strict";
import { setImmediate, setTimeout } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

export const RUNS = 100;
/** The last run stays, and so may those in which a connection or a timer began. */
const MAX_KEPT_RUNS = RUNS / 5;

setFlagsFromString("--expose-gc");
const gc = runInNewContext("gc") as () => void;

export async function collect(): Promise<void> {
  await setImmediate(); // until then, a WeakRef keeps its target
  gc();
}

/** One run. In its work, it calls `next` with its lease or other things that must not stay. */
export type Job = (next: (...things: object[]) => void, number: number) => Promise<unknown>;

/** Repeats a job, each time in the async context of the run before. It counts in that of the last. */
export async function assertNoGrowth(job: Job): Promise<void> {
  const runs: WeakRef<object>[][] = [];
  await new Promise<void>((resolve, reject) => {
    const start = (number: number): void => {
      if (number === RUNS) return void assertFewStay(runs).then(resolve, reject);
      // As in a real job, the closures of a run refer to its data, and to a promise from the context of the run before.
      const run = { ended: Promise.resolve<unknown>(undefined) };
      const next = (...things: object[]) => {
        runs.push([run, ...things].map((thing) => new WeakRef(thing)));
        void run.ended.then(() => start(number + 1), reject);
      };
      run.ended = job(next, number);
      run.ended.catch(reject);
    };
    start(0);
  });
}

/** It polls, because background work lets go a little later. */
async function assertFewStay(runs: WeakRef<object>[][]): Promise<void> {
  assert.equal(runs.length, RUNS);
  for (let polls = 0; ; polls++) {
    await collect();
    const kept = runs.filter((things) => things.some((thing) => thing.deref())).length;
    if (kept <= MAX_KEPT_RUNS) return;
    assert.ok(polls < 50, `${kept} of ${RUNS} runs have stayed`);
    await setTimeout(100);
  }
}
