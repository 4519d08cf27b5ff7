// Describes why a call, a stream or a renewal is failing, from its recent attempts (C28).
//
// The last attempt often tells least. With two of three nodes dead, it may have found a closed port, while the third
// node has said that there is no leader.

import { describe } from "./errors.js";
import { NetworkError, type Node } from "./node.js";
import { isFromNode } from "./verdict.js";

const MAX_NODES = 8;
/** Matches the errors of an attempt that got no connection, unless they say more, as that of a TLS handshake does. */
const NOT_CONNECTED = /ECONNREFUSED|E(HOST|NET)UNREACH|no answer within/;

/** A failed attempt. It has no node if it failed before it had picked one, as when DNS knows no address. */
interface Failure {
  node: Node | undefined;
  error: unknown;
}

/** Keeps the latest failure of each node that was tried recently. */
export class Causes {
  /** The newest first. */
  #failures: Failure[] = [];

  /**
   * Records a failed attempt, in place of the earlier one at that node. The caller leaves out an attempt that was only
   * cut short by its signal, because that says nothing about the node.
   */
  note(node: Node | undefined, error: unknown): void {
    const others = this.#failures.filter((failure) => failure.node && failure.node !== node);
    this.#failures = [{ node, error }, ...others].slice(0, MAX_NODES);
  }

  /** Forgets all failures, because an attempt has succeeded or made progress. */
  clear(): void {
    this.#failures = [];
  }

  /** The most telling error, and among equals the newest. It is undefined if nothing has failed. */
  get error(): unknown {
    return this.#failures.toSorted((a, b) => weight(b.error) - weight(a.error))[0]?.error;
  }

  /** Names the most telling error, and then the other nodes that gave no answer. It is "" if nothing has failed. */
  get text(): string {
    if (this.#failures.length === 0) return "";
    const telling = this.error;
    const silent = this.#failures.filter(({ error }) => error !== telling && error instanceof NetworkError && !error.local);
    const names = silent.flatMap(({ node }) => node?.toString() ?? []).sort();
    return names.length > 0 ? `${describe(telling)}; no answer from ${names.join(", ")}` : describe(telling);
  }

  /** Describes the error that has ended the attempts, such as a lease's loss. The failures come first, unless it has them. */
  endedBy(error: unknown): string {
    const ending = describe(error);
    return ending.includes(this.text) ? ending : `${this.text}; then: ${ending}`;
  }
}

/** Returns how much an error tells. A node's own answer tells most, and a failure to connect least. */
function weight(error: unknown): number {
  if (isFromNode(error)) return 2;
  return error instanceof NetworkError && !error.sent && NOT_CONNECTED.test(error.message) ? 0 : 1;
}
