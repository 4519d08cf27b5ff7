// Folds a mirror's streams into views (C27). A stream consists of "steps". Each has any number of events "changes", and
// ends at a message with an id, which is its index. Only at the end of a step is the copy a state that the cluster had.

import { RefusedError } from "./errors.js";
import type { Node } from "./node.js";
import type { Pool } from "./pool.js";
import type { StreamMessage } from "./stream.js";
import type { Retry, Subscriber } from "./subscription.js";
import { type Changes, Copy, decodeChanges, type MirrorView } from "./view.js";
import { parse, type Problem } from "./wire.js";

/**
 * Keeps the newest state of a mirror. Making a view copies two maps, so that is done only when the program asks for one,
 * and a slow loop doesn't pay for the states that it skips.
 */
export class Replica implements Subscriber<never> {
  /** How many steps have ended, including heartbeats. */
  messages = 0;
  readonly canReconnect = true;
  readonly #pool: Pool;
  readonly #onNewView: () => void;
  /** The copy from which views are made. It never has a part of a step. */
  #shown: Copy | undefined;
  /** The current stream's copy. It becomes #shown at the end of a step, unless it is behind that. */
  #working: Copy | undefined;
  /** The parts of the unfinished step, while #working is #shown and so can't take them yet. */
  #pending: Changes[] = [];
  #current = false;
  #hasNewView = false;
  /** The nodes that have no route for mirrors, by their latest answer. */
  readonly #oldNodes = new Set<Node>();

  constructor(pool: Pool, onNewView: () => void) {
    this.#pool = pool;
    this.#onNewView = onNewView;
  }

  /** Returns the newest view, or undefined if nothing has changed since the last call. */
  takeView(): MirrorView | undefined {
    if (!this.#hasNewView) return undefined;
    this.#hasNewView = false;
    return this.#shown?.view(this.#current);
  }

  newStream(): Record<string, number> {
    return {};
  }

  take({ event, id, data }: StreamMessage): undefined {
    if (event === "refused") throw refusal(data);
    if (id !== undefined && !/^\d+$/.test(id)) throw new Error("the stream is not fencepost's");
    if (event === "changes") this.#fold(decodeChanges(data));
    if (id !== undefined) this.#endStep(Number(id));
  }

  #fold(changes: Changes): void {
    if (changes.resetTo !== undefined) {
      this.#working = new Copy(changes.resetTo);
      this.#pending = [];
    }
    if (!this.#working) throw new Error("the stream is not fencepost's: it does not begin with a reset");
    if (this.#working === this.#shown) this.#pending.push(changes);
    else this.#working.apply(changes);
  }

  #endStep(index: number): void {
    const copy = this.#working;
    if (!copy) return;
    this.messages++;
    this.#oldNodes.clear();
    if (copy === this.#shown && this.#pending.length === 0) return; // a heartbeat
    // After a reconnection, the node may be behind the former one. A later step or heartbeat shows its copy.
    if (copy.clusterId === this.#shown?.clusterId && index < this.#shown.index) return;
    for (const changes of this.#pending.splice(0)) copy.apply(changes);
    copy.index = index;
    this.#shown = copy;
    this.#announce({ current: true });
  }

  #announce({ current }: { current: boolean }): void {
    this.#current = current;
    this.#hasNewView = true;
    this.#onNewView();
  }

  failed(error: unknown, node: Node | undefined): Retry | undefined {
    this.#working = undefined;
    this.#pending = [];
    if (this.#current) this.#announce({ current: false });
    if (!node) return undefined;
    // A node's own 404 has a problem document, and a proxy's has none.
    if (error instanceof RefusedError && error.status === 404 && error.problem) return this.#foundOld(node, error.problem);
    this.#oldNodes.delete(node);
    return undefined;
  }

  /** Records that a node has no route for mirrors. It throws if that holds for all nodes. */
  #foundOld(node: Node, problem: Problem): Retry {
    const known = this.#oldNodes.has(node);
    this.#oldNodes.add(node);
    // An endpoint without an address counts as down, and may lead to a newer node.
    const allResolved = this.#pool.configured.every((endpoint) => endpoint.nodes.length > 0);
    if (allResolved && this.#pool.nodes.every((each) => this.#oldNodes.has(each))) {
      throw new RefusedError("mirror: not_found: no node serves mirrors: upgrade the nodes to 0.14.0 or later", 404, problem);
    }
    return known ? "after backoff" : "now";
  }
}

/** Returns the error for an event "refused". */
function refusal(data = ""): Error {
  const problem = parse<Problem>(data, "code");
  if (!problem) return new Error("the stream is not fencepost's");
  return new RefusedError(`mirror: ${problem.code}: ${problem.detail ?? problem.title}`, problem.status, problem);
}
