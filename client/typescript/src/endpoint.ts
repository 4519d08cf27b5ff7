import { lookup } from "node:dns/promises";
import { isIP } from "node:net";
import type { Credentials } from "./credentials.js";
import { hostOf, Node } from "./node.js";
import { now } from "./time.js";

const MAX_ADDRESSES = 32;

/** A URL, with a node for each of its addresses. It keeps the last good ones while DNS fails. */
export class Endpoint {
  readonly url: URL;
  nodes: Node[] = [];
  /** Why the last lookup failed. */
  error: unknown;
  readonly #credentials: Credentials;
  #lookup: Promise<void> | undefined;
  #lookedUp = -Infinity;

  constructor(
    readonly base: string,
    credentials: Credentials,
  ) {
    this.url = new URL(base);
    this.#credentials = credentials;
    if (isIP(hostOf(this.url))) this.nodes = [new Node(this.url, hostOf(this.url), credentials)];
  }

  /** Looks the name up, unless the last lookup is younger than this. It returns the lookup that runs, which never rejects. */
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
