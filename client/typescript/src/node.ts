// This uses node:http, because fetch can't choose among the addresses of a name, take a private CA
// without a dependency, or tell whether a failed request was sent.
import * as http from "node:http";
import * as https from "node:https";
import { isIP, type Socket } from "node:net";
import type { SecureContext } from "node:tls";
import type { Credentials } from "./credentials.js";
import { idleMs, isShared, isShortage, makeRoom, mayConnect, type Purpose, track } from "./descriptors.js";
import { describe } from "./errors.js";
import { Scope } from "./scope.js";
import { now, type Signal, sleep } from "./time.js";

export interface Message {
  method: "GET" | "POST" | "PUT" | "DELETE";
  /** Escaped, and with the query. It is sent as it is. */
  path: string;
  /** @internal */
  headers?: http.OutgoingHttpHeaders;
  /** @internal */
  body?: Buffer;
  /** Default: "call". */
  purpose?: Purpose;
  /** Called when the request has a connection, so that the node may read it. */
  onConnected?: (reused: boolean) => void;
}

export interface Answer {
  status: number;
  /** @internal */
  headers: http.IncomingHttpHeaders;
  /** @internal */
  body: Buffer;
}

/** There was no whole answer. */
export class NetworkError extends Error {
  constructor(
    message: string,
    /** The node may have read the request. */
    readonly sent: boolean,
    /** We gave up on it, as opposed to being refused or reset. */
    readonly silent: boolean,
    /** The fault is this process's, and says nothing about the node. */
    readonly local = false,
  ) {
    super(message);
  }
}

const MAX_ANSWER_BYTES = 16 << 20;
/** Nodes close an idle connection after 120 seconds. */
const IDLE_MS = 90_000;
/** A wait is silent by design, so it would not notice that the network has forgotten its connection. */
const WAITER_IDLE_MS = 5000;
/** How long a ping or a slow handshake may go on. Ending it would close a connection that a later attempt can use. */
export const LINGER_MS = 8000;
// With TLS 1.3, a server refuses our certificate after our side of the handshake, but before it reads the request.
const CERTIFICATE_REFUSED = /^ERR_SSL_.*ALERT_.*(CERTIFICATE|UNKNOWN_CA)/;
// The errors of OpenSSL and BoringSSL when the server doesn't speak TLS. Only an error message depends on this pattern.
const NOT_TLS = /wrong.version.number|packet.length.too.long/i;

// There, node:http is built on fetch. It reports neither a connection nor an abort, and ignores a TLS context.
const OLD_BUN = /^1\.[0-4]\./.test(process.versions.bun ?? "");

/** Waits and other calls never get a connection of `reserved`. */
interface Agents {
  shared: http.Agent;
  reserved: http.Agent;
  tls: SecureContext | undefined;
}

/** One address of an endpoint, with its connections. Idle ones don't keep the process alive. */
export class Node {
  /** When the latest answer began, whatever its status. */
  heardAt = -Infinity;
  pinging = false;
  /** In a row. */
  failedPings = 0;
  readonly #credentials: Credentials;
  #agents: Agents | undefined;
  readonly #secure: boolean;
  /** The URLs by which the cluster may name this node. */
  readonly #spellings: string[];
  /** How many exchanges are under way, apart from waits. */
  #shortExchanges = 0;

  constructor(
    readonly url: URL,
    readonly address: string,
    credentials: Credentials,
  ) {
    this.#credentials = credentials;
    this.#secure = url.protocol === "https:";
    this.#spellings = spellings(url, address);
  }

  /** Whether a URL that the cluster advertises is this node's. */
  isAt(advertised: string): boolean {
    return this.#spellings.includes(advertised.toLowerCase());
  }

  /** A new TLS context gets new agents, so that no request uses a connection or session that a removed CA vouched for. */
  #currentAgents(): Agents {
    const { tls } = this.#credentials;
    if (this.#agents && this.#agents.tls === tls) return this.#agents;
    this.closeIdleConnections(); // the busy ones time out once they are idle
    const options = { keepAlive: true, timeout: IDLE_MS };
    // The certificate is checked against this name. TLS forbids a dot at its end.
    const servername = isIP(hostOf(this.url)) ? "" : this.url.hostname.replace(/\.$/, "");
    const trust = OLD_BUN ? this.#credentials.tlsOptions : { secureContext: tls };
    // A resumed session would skip the check of the node's certificate, which may have expired since.
    const secure = { ...options, ...trust, servername, maxCachedSessions: 0 };
    const agent = () => (this.#secure ? new https.Agent(secure) : new http.Agent(options));
    this.#agents = { shared: agent(), reserved: agent(), tls };
    return this.#agents;
  }

  /** What may use a reserved connection takes an idle shared one before it opens another. */
  #agent(purpose: Purpose): http.Agent {
    const { shared, reserved } = this.#currentAgents();
    if (isShared(purpose)) return shared;
    return !hasIdle(reserved) && hasIdle(shared) ? shared : reserved;
  }

  get hasIdleConnection(): boolean {
    const { shared, reserved } = this.#currentAgents();
    return hasIdle(shared) || hasIdle(reserved);
  }

  get connected(): boolean {
    const { shared, reserved } = this.#currentAgents();
    return this.hasIdleConnection || hasBusy(shared) || hasBusy(reserved);
  }

  get needsHandshake(): boolean {
    return this.#secure && !this.hasIdleConnection;
  }

  /** Whether no connection is idle now, but one should soon be. */
  get busy(): boolean {
    return this.#shortExchanges > 0 && !this.hasIdleConnection;
  }

  toString(): string {
    return hostOf(this.url) === this.address ? this.url.host : `${this.url.host} (${this.address})`;
  }

  /** Asks for /livez, and returns whether there was any answer. It never throws. */
  async ping(signal: Signal): Promise<boolean> {
    const message: Message = { method: "GET", path: "/livez", purpose: "ping" };
    this.pinging = true;
    const answer = await this.exchange(message, LINGER_MS, signal).catch(() => undefined);
    this.pinging = false;
    this.failedPings = answer ? 0 : this.failedPings + 1;
    return answer !== undefined;
  }

  /** Sends a request, and reads the whole answer within the time. */
  async exchange(message: Message, limitMs: number, signal?: Signal): Promise<Answer> {
    const scope = new Scope(signal).timeout(limitMs);
    const short = message.purpose !== "wait";
    if (short) this.#shortExchanges++;
    try {
      const response = await this.open(message, scope.signal);
      const socket = response.socket as Socket | undefined; // other runtimes may have none
      const answer = await this.read(response, scope.signal);
      // A process that was paused reads the answer before it learns that its write is done. Until then,
      // the request has not let go of the connection, and the abort below would close that.
      if (socket?.writableLength) await sleep(0, undefined);
      return answer;
    } finally {
      if (short) this.#shortExchanges--;
      scope.abort();
    }
  }

  /** @internal Sends a request, and waits for the head of its answer. The signal also ends the body. */
  open(message: Message, signal: Signal): Promise<http.IncomingMessage> {
    const { method, path, headers, body, purpose = "call", onConnected } = message;
    return new Promise((resolve, reject) => {
      if (signal.aborted) return reject(this.failure(signal.reason, false, signal));
      const agent = this.#agent(purpose);
      if (purpose === "wait") closeLongIdle(agent);
      if (!mayConnect(purpose) && !hasIdle(agent)) return reject(shortage(false));
      let sent = false;
      const request = (this.#secure ? https : http).request({
        agent,
        host: this.address,
        port: this.url.port,
        method,
        path: this.url.pathname.replace(/\/$/, "") + path,
        headers: { ...headers, host: this.url.host },
      });
      let response: http.IncomingMessage | undefined;
      const destroy = () => {
        request.destroy(new Error("aborted"));
        if (!OLD_BUN) return;
        response?.destroy();
        reject(this.failure(signal.reason, sent, signal));
      };
      signal.addEventListener("abort", destroy);
      if (!OLD_BUN) request.on("close", () => signal.removeEventListener("abort", destroy));
      const connected = () => {
        sent = true;
        onConnected?.(request.reusedSocket);
      };
      if (OLD_BUN) connected();
      request.on("socket", (socket) => {
        if (OLD_BUN) return;
        track(socket, request, purpose);
        if (request.reusedSocket) connected();
        else socket.once(this.#secure ? "secureConnect" : "connect", connected);
      });
      request.on("error", (error: NodeJS.ErrnoException) => {
        if (isShortage(error)) {
          if (error.syscall) makeRoom(purpose); // else this request was closed to make room
          return reject(shortage(sent));
        }
        reject(this.failure(error, sent && !CERTIFICATE_REFUSED.test(error.code ?? ""), signal));
      });
      request.on("response", (head) => {
        this.heardAt = now();
        response = head;
        resolve(head);
      });
      request.end(body);
    });
  }

  /** @internal */
  read(response: http.IncomingMessage, signal: Signal): Promise<Answer> {
    return new Promise((resolve, reject) => {
      const chunks: Buffer[] = [];
      let bytes = 0;
      const fail = (error: unknown) => reject(this.failure(error, true, signal));
      const closed = () => {
        if (!response.readableEnded) fail(response.errored ?? "the answer was cut short");
      };
      response.on("data", (chunk: Buffer) => {
        bytes += chunk.length;
        chunks.push(chunk);
        if (bytes <= MAX_ANSWER_BYTES) return;
        fail(`the answer is too long to be fencepost's: it has at least ${bytes} bytes, and the limit is ${MAX_ANSWER_BYTES}`);
        response.destroy();
      });
      response.on("end", () => {
        if (OLD_BUN && signal.aborted) fail(signal.reason);
        else resolve({ status: response.statusCode ?? 0, headers: response.headers, body: Buffer.concat(chunks) });
      });
      response.on("error", fail);
      response.on("close", closed);
      if (response.destroyed) closed();
    });
  }

  failure(error: unknown, sent: boolean, signal: Signal): NetworkError {
    let text = describe(signal.aborted ? signal.reason : error).trim();
    if (NOT_TLS.test(text)) text = "the server does not speak TLS: to use it unencrypted, write its endpoint with http://";
    return new NetworkError(`${this.toString()}: ${text}`, sent, signal.aborted);
  }

  closeIdleConnections(): void {
    if (!this.#agents) return;
    for (const socket of [this.#agents.shared, this.#agents.reserved].flatMap(idleSockets)) socket.destroy();
  }
}

function spellings(url: URL, address: string): string[] {
  const name = url.hostname.replace(/\.$/, "");
  const hosts = [name, `${name}.`, isIP(address) === 6 ? `[${address}]` : address];
  const port = url.port || (url.protocol === "https:" ? "443" : "80");
  const path = url.pathname.replace(/\/$/, "");
  return hosts.map((host) => `${url.protocol}//${host}:${port}${path}`);
}

function idleSockets(agent: http.Agent): Socket[] {
  return Object.values(agent.freeSockets).flatMap((sockets) => sockets ?? []);
}

function closeLongIdle(agent: http.Agent): void {
  for (const socket of idleSockets(agent)) {
    if (idleMs(socket) >= WAITER_IDLE_MS) socket.destroy();
  }
}

function hasIdle(agent: http.Agent): boolean {
  return idleSockets(agent).some((socket) => !socket.destroyed);
}

function hasBusy(agent: http.Agent): boolean {
  return Object.values(agent.sockets).some((sockets) => sockets?.some((socket) => !socket.destroyed));
}

function shortage(sent: boolean): NetworkError {
  return new NetworkError(
    "too many open files (EMFILE): this process has no descriptor left; raise ulimit -n",
    sent,
    false,
    true,
  );
}

/** The name or address in a URL, without the brackets of IPv6. */
export function hostOf(url: URL): string {
  return url.hostname.replace(/^\[|\]$/g, "");
}
