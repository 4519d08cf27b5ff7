// A stand-in for a node. It runs on the test's own event loop, so a stall of the machine can't make it look slow.
import { once } from "node:events";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import * as https from "node:https";
import type { AddressInfo } from "node:net";
import { json } from "node:stream/consumers";
import type { TestContext } from "node:test";
import { sleep } from "../src/time.js";
import "./environment.js";

export const HOUR_MS = 3_600_000;

export interface Request {
  /** The last segment of the path, such as "acquire". */
  verb: string;
  /** The lease in the path. */
  name: string;
  body: { ttl_ms: number; wait_ms?: number; token?: number; leases?: { name: string; token: number }[] };
  message: IncomingMessage;
  response: ServerResponse;
}

/** It returns false to leave the request to the node. */
type Override = (request: Request) => boolean;

export class FakeNode {
  readonly requests: Request[] = [];
  /** Leases that somebody else holds, with token 1. A request that waits for one is never answered. */
  readonly busy = new Set<string>();
  /** How long after a grant or renewal the next renewal is due, for a TTL of an hour. */
  dueInMs = HOUR_MS / 3;
  override: Override = () => false;
  readonly #server: Server;
  readonly #scheme: string;
  #token = 1;

  private constructor(tls: https.ServerOptions | undefined) {
    this.#scheme = tls ? "https" : "http";
    this.#server = tls ? https.createServer(tls) : createServer();
    this.#server.on("request", (message, response) => void this.#serve(message, response).catch(() => undefined));
  }

  static async start(t: TestContext, tls?: https.ServerOptions): Promise<FakeNode> {
    const node = new FakeNode(tls);
    node.#server.keepAliveTimeout = 0;
    await once(node.#server.listen(0, "127.0.0.1"), "listening");
    t.after(() => {
      node.#server.close();
      node.#server.closeAllConnections();
    });
    return node;
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port;
  }

  get url(): string {
    return `${this.#scheme}://127.0.0.1:${this.port}`;
  }

  closeConnections(): void {
    this.#server.closeAllConnections();
  }

  seen(verb: string): Request[] {
    return this.requests.filter((request) => request.verb === verb);
  }

  /** The acquires that are waiting now. */
  get waiting(): Request[] {
    return this.seen("acquire").filter(
      ({ body, message, response }) => body.wait_ms && !response.writableEnded && !message.socket.destroyed,
    );
  }

  grant({ name, body, response }: Request): void {
    const term = { ttl_ms: body.ttl_ms, expires_in_ms: this.#expiresInMs, waited_ms: 0 };
    response.end(JSON.stringify({ name, token: ++this.#token, ...term }));
  }

  get #expiresInMs(): number {
    return (2 * HOUR_MS) / 3 + this.dueInMs;
  }

  async #serve(message: IncomingMessage, response: ServerResponse): Promise<void> {
    const segments = (message.url ?? "").replace(/\?.*/, "").split("/");
    const body = (message.method === "POST" ? await json(message) : {}) as Request["body"];
    const request = { verb: segments.at(-1) ?? "", name: segments.slice(3, -1).join("/"), body, message, response };
    this.requests.push(request);
    if (this.override(request)) return;
    if (request.verb === "acquire") {
      if (!this.busy.has(request.name)) this.grant(request);
      else if (!body.wait_ms) refuse(response, 409, { code: "lease_held", holder_token: 1 });
      return;
    }
    const results = body.leases?.map((lease) => ({ ...lease, expires_in_ms: this.#expiresInMs }));
    const renewed = { name: request.name, token: body.token, expires_in_ms: this.#expiresInMs };
    response.end(JSON.stringify({ results, released: true, cancelled: true, watermark: 0, ...renewed }));
  }
}

/** It returns true, for an override. */
export function refuse(response: ServerResponse, status: number, problem: object): true {
  response.writeHead(status, { "content-type": "application/problem+json" });
  response.end(JSON.stringify({ status, title: "refused", ...problem }));
  return true;
}

/** Waits for a state, for at least two minutes. */
export async function until(what: string, reached: () => unknown): Promise<void> {
  for (let polls = 0; !reached(); polls++) {
    if (polls === 12_000) throw new Error(`timed out waiting until ${what}`);
    await sleep(10, undefined);
  }
}

export function blockEventLoop(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

/** A logger that keeps its lines. */
export function recorder(): { lines: string[]; warn(line: string): void } {
  return {
    lines: [],
    warn(line) {
      this.lines.push(line);
    },
  };
}
