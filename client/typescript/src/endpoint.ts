import { lookup } from "node:dns/promises";
import { isIP } from "node:net";
import type { Credentials } from "./credentials.js";
import { hostOf, Node } from "./node.js";
import { now } from "./time.js";

const MAX_ADDRESSES = 32;

/** A URL of the API, with a Node for each IP address of its host. While DNS fails, it keeps the last good addresses. */
export class Endpoint {
  readonly url: URL;
  nodes: Node[] = [];
  /** The error of the latest DNS lookup that failed. */
  error: unknown;
  readonly #credentials: Credentials;
  /** The DNS lookup that is running, if any. */
  #lookup: Promise<void> | undefined;
  /** When the last lookup ended. */
  #lookedUp = -Infinity;

  constructor(
    /** The endpoint's URL as a string, without a slash at the end. */
    readonly base: string,
    credentials: Credentials,
  ) {
    this.url = new URL(base);
    this.#credentials = credentials;
    if (isIP(hostOf(this.url))) this.nodes = [new Node(this.url, hostOf(this.url), credentials)];
  }

  /**
   * Starts a DNS lookup, unless one is running, the last one is younger than `maxAgeMs`, or the host is an IP address.
   * It returns the running lookup, which never rejects, or undefined if there is none.
   */
  refresh(maxAgeMs: number): Promise<void> | undefined {
    if (!this.#lookup && !isIP(hostOf(this.url)) && now() - this.#lookedUp >= maxAgeMs) {
      this.#lookup = this.#lookUp();
    }
    return this.#lookup;
  }

  async #lookUp(): Promise<void> {
    try {
      const found = await lookup(this.url.hostname, { all: true });
      const addresses = [...new Set(found.map(({ address }) => address))].slice(0, MAX_ADDRESSES);
      // Keep the Node of an address that is already known, and so its connections.
      this.nodes = addresses.map(
        (address) => this.nodes.find((node) => node.address === address) ?? new Node(this.url, address, this.#credentials),
      );
    } catch (error) {
      this.error = error;
    }
    this.#lookedUp = now();
    this.#lookup = undefined;
  }
}
