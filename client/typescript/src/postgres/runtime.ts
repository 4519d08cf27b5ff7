import { AsyncLocalStorage } from "node:async_hooks";

let keepsContext: Promise<boolean> | undefined;

/**
 * Throws on a JavaScript runtime whose AsyncLocalStorage loses its context, because a job's queries would run unfenced
 * there.
 */
export async function checkRuntime(): Promise<void> {
  keepsContext ??= probe();
  if (await keepsContext) return;
  throw new TypeError("fenced can't follow a job in this runtime, whose AsyncLocalStorage loses its context; use Node.js, or Bun 1.5 or newer");
}

/**
 * Reports whether the async context reaches the `then` method of an object that is not a promise. The query builders of
 * ORMs are such objects, and send their query when the runtime calls `then`. This tries four ways of awaiting one.
 */
async function probe(): Promise<boolean> {
  const storage = new AsyncLocalStorage<true>();
  const builder = { then: (resolve: (kept: unknown) => void) => resolve(storage.getStore()) };
  const awaited = async () => await builder;
  const returned = async () => {
    await Promise.resolve();
    return builder;
  };
  const chained = () => Promise.resolve().then(() => builder);
  const kept = await storage.run(true, () => Promise.all([builder, awaited(), returned(), chained()]));
  storage.disable();
  return kept.every(Boolean);
}
