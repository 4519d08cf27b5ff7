import type { Attempt } from "./hedge.js";
import type { Node } from "./node.js";
import { now } from "./time.js";

/**
 * Remembers which nodes have left a call unanswered, so that their watches and mirrors can move once another node has
 * answered it (C13). A timeout alone moves nothing: the whole cluster may be slow, and new connections would make it
 * slower (C25).
 */
export class Unanswered {
  /** The call's first attempt that timed out, at each node. */
  readonly #attempts = new Map<Node, Attempt>();

  timedOut(attempt: Attempt): void {
    if (!this.#attempts.has(attempt.node)) this.#attempts.set(attempt.node, attempt);
  }

  /** Takes the attempt that the cluster has decided, and notifies the streams of the nodes that it has overtaken. */
  answered(winner: Attempt): void {
    for (const { node, sent } of this.#attempts.values()) {
      // A node that was asked after the winner has had less time, so it may be just as fast.
      const overtaken = node !== winner.node && sent.elapsedMs > winner.sent.elapsedMs;
      if (!overtaken) continue;
      for (const listener of node.onOvertaken) listener(now() - sent.elapsedMs);
    }
    this.clear();
  }

  clear(): void {
    this.#attempts.clear();
  }
}
