// A test fixture that starts a real fencepost node. A test can use it to revoke leases, and to replace their holders.

import { AsyncResource } from "node:async_hooks";
import { Client } from "./client.js";
import { DevProcess } from "./devprocess.js";
import { heldLeases, type Keeper } from "./keeper.js";
import type { Lease } from "./lease.js";
import { enter, leave } from "./testenvironment.js";

const DAY_MS = 86_400_000; // the TTL of a successor, and the time that the node's renewals report to a replaced holder
/** How long a successor, the new holder that `replace` creates, waits for the lease. */
const HANDOVER_MS = 60_000;

/** The context that node:test or Vitest passes to a test. */
export type TestContext = { after(cleanup: () => Promise<void>): void } | { onTestFinished(cleanup: () => Promise<void>): void };

export interface HolderOptions {
  /** Picks one holder of a shared lease. Default: all. */
  token?: number | undefined;
}

/**
 * Starts a fresh node on free ports. It stops when the test ends; without a context, as in Jest, call `stop`.
 * It needs the program fencepost, at FENCEPOST_BIN or on the PATH.
 */
export async function start(test?: TestContext): Promise<Server> {
  const onEnd = test && cleanupHook(test);
  const node = new DevProcess();
  const started = node.ready().then(
    (endpoint) => new Server(node, endpoint),
    async (error: unknown) => {
      await node.stop();
      throw error;
    },
  );
  // The test may time out while the node starts. An error of the start goes to the caller.
  onEnd?.(async () => (await started.catch(() => undefined))?.stop());
  return started;
}

/** Returns a function that registers a clean-up with the test runner. */
function cleanupHook(test: TestContext): (cleanup: () => Promise<void>) => void {
  if ("onTestFinished" in test) return (cleanup) => test.onTestFinished(cleanup);
  if ("after" in test) return (cleanup) => test.after(cleanup);
  throw new TypeError("start takes the context of a test of node:test or Vitest; in Jest, pass nothing, and call stop");
}

/**
 * A running test node. While it runs, FENCEPOST_ENDPOINTS names it, and the other FENCEPOST_ settings are unset. So
 * child processes use this node, and so does every client without endpoints of its own.
 */
class Server {
  readonly endpoint: string;
  readonly client: Client;
  readonly #node: DevProcess;
  /** For each successor that `replace` has created, a function that releases its lease. */
  readonly #releases: (() => Promise<unknown>)[] = [];
  /**
   * The async context in which successors acquire their leases. In the former holder's context, the client would warn
   * that a task waits for a lease that it holds.
   */
  readonly #outside = new AsyncResource("fencepost.testing");
  #stopped: Promise<void> | undefined;

  /** @internal */
  constructor(node: DevProcess, endpoint: string) {
    this.#node = node;
    this.endpoint = endpoint;
    // Point FENCEPOST_ENDPOINTS at this node. `leave` undoes that.
    enter(endpoint);
    this.client = new Client({ endpoints: endpoint });
  }

  /**
   * Takes a lease away from its holder. A holder in this process has noticed the loss by the time this resolves.
   * Holders in other processes notice at their next renewal or write.
   */
  async revoke(name: string, { token }: HolderOptions = {}): Promise<void> {
    const { tokens } = await this.#node.ask("revoke", name, token);
    for (const keeper of this.#heldHere(name, tokens)) keeper.end("released");
  }

  /**
   * Gives a lease to a new holder, the successor, without telling the current holder, as if that one had been paused.
   * It returns the successor's lease, which is held until it is revoked or the server stops.
   */
  async replace(name: string, { token }: HolderOptions = {}): Promise<Lease> {
    // The node answers with the tokens of the replaced holders, and the options with which the successor must acquire.
    const { tokens, successor } = await this.#node.ask("replace", name, token);
    // The node keeps answering a replaced holder's renewals, and reports a day as its remaining time. But a test that
    // blocks the event loop sends no renewals. So give that day to the replaced holders in this process directly.
    for (const keeper of this.#heldHere(name, tokens)) keeper.extend(DAY_MS);

    return new Promise((acquired, failed) => {
      // `hold` is the successor's work. It hands its lease to the caller, and then runs until #stop calls `finish`.
      // `released`, declared below, resolves when withLease has then released the lease.
      const hold = (lease: Lease) =>
        new Promise<void>((finish) => {
          this.#releases.push(() => {
            finish();
            return released;
          });
          acquired(lease);
        });
      const options = { ...successor, ttlMs: DAY_MS, waitMs: HANDOVER_MS };
      const released: Promise<unknown> = this.#outside.runInAsyncScope(() => this.client.withLease(name, options, hold)).catch(failed);
    });
  }

  /** Stops the node, removes its data, and restores the environment. */
  stop(): Promise<void> {
    return (this.#stopped ??= this.#stop());
  }

  async #stop(): Promise<void> {
    await Promise.all(this.#releases.map((release) => release()));
    leave(this.endpoint);
    await this.#node.stop();
  }

  /** Returns the keepers in this process that hold the named lease on this node, with one of the tokens. */
  #heldHere(name: string, tokens: number[]): Keeper[] {
    const named = heldLeases().filter(({ granted }) => granted.name === name && tokens.includes(granted.token));
    return named.filter((keeper) => keeper.endpoints.includes(this.endpoint));
  }
}

export type { Server };
