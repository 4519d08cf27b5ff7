// A real fencepost node for a test, which can take leases away and replace their holders.
import { AsyncResource } from "node:async_hooks";
import { Client } from "./client.js";
import { DevProcess } from "./devprocess.js";
import { heldLeases, type Keeper } from "./keeper.js";
import type { Lease } from "./lease.js";
import { enter, leave } from "./testenvironment.js";

const DAY_MS = 86_400_000; // the TTL of a successor, and what the node tells a replaced holder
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

function cleanupHook(test: TestContext): (cleanup: () => Promise<void>) => void {
  if ("onTestFinished" in test) return (cleanup) => test.onTestFinished(cleanup);
  if ("after" in test) return (cleanup) => test.after(cleanup);
  throw new TypeError("start takes the context of a test of node:test or Vitest; in Jest, pass nothing, and call stop");
}

/**
 * While it runs, FENCEPOST_ENDPOINTS names its node, and the other FENCEPOST_ settings are unset.
 * So child processes reach it, and so does every client without endpoints of its own.
 */
class Server {
  readonly endpoint: string;
  readonly client: Client;
  readonly #node: DevProcess;
  /** Each one releases a successor's lease. */
  readonly #releases: (() => Promise<unknown>)[] = [];
  /** A successor is acquired in this context. In that of the former holder, it would be warned of waiting for itself. */
  readonly #outside = new AsyncResource("fencepost.testing");
  #stopped: Promise<void> | undefined;

  /** @internal */
  constructor(node: DevProcess, endpoint: string) {
    this.#node = node;
    this.endpoint = endpoint;
    enter(endpoint);
    this.client = new Client({ endpoints: endpoint });
  }

  /** Takes a lease away. A holder in this process knows when this resolves. Others find out at their next renewal or write. */
  async revoke(name: string, { token }: HolderOptions = {}): Promise<void> {
    const { tokens } = await this.#node.ask("revoke", name, token);
    for (const keeper of this.#heldHere(name, tokens)) keeper.end("released");
  }

  /**
   * Replaces the holder of a lease without telling it, as a pause would.
   * It returns the successor's lease, which is held until it is revoked or the server stops.
   */
  async replace(name: string, { token }: HolderOptions = {}): Promise<Lease> {
    const { tokens, successor } = await this.#node.ask("replace", name, token);
    // Their next renewal would do the same, unless the test blocks the event loop.
    for (const keeper of this.#heldHere(name, tokens)) keeper.extend(DAY_MS);

    return new Promise((acquired, failed) => {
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

  #heldHere(name: string, tokens: number[]): Keeper[] {
    const named = heldLeases().filter(({ granted }) => granted.name === name && tokens.includes(granted.token));
    return named.filter((keeper) => keeper.endpoints.includes(this.endpoint));
  }
}

export type { Server };
