// Sends HTTP requests to one address of an endpoint, and keeps the connections to it.
//
// It uses node:http, because fetch can't choose among the addresses of a name, trust a private CA without a dependency,
// or tell whether a failed request was sent.
//
// Each request has a "purpose", which decides its priority and its connections: "ping" (opens or tests a connection to
// a node that is not in use), "wait" (a waiting acquire or a watch), "check" (a probe or a poll), "call" (an ordinary
// request), "release" or "renewal".

import * as http from "node:http";
import * as https from "node:https";
import { isIP, type Socket } from "node:net";
import type { SecureContext } from "node:tls";
import type { Credentials } from "./credentials.js";
import { idleMs, isShared, isShortage, makeRoom, mayConnect, type Purpose, track } from "./descriptors.js";
import { describe, isAccessDenied, NetworkDeniedError } from "./errors.js";
import { Scope } from "./scope.js";
import { now, type Signal, sleep } from "./time.js";

/** An HTTP request. */
export interface Message {
  method: "GET" | "POST" | "PUT" | "DELETE";
  /** The path with its query, already escaped. */
  path: string;
  /** @internal */
  headers?: http.OutgoingHttpHeaders;
  /** @internal */
  body?: Buffer;
  /** Decides which connections the request may use, and its priority when descriptors run out. Default: "call". */
  purpose?: Purpose;
  /** Called when the request has a connection. From then on, the node may have read it. */
  onConnected?: (reused: boolean) => void;
}

/** An HTTP response with its whole body. */
export interface Answer {
  status: number;
  /** @internal */
  headers: http.IncomingHttpHeaders;
  /** @internal */
  body: Buffer;
}

/** A request got no complete answer. */
export class NetworkError extends Error {
  constructor(
    message: string,
    /** Whether the node may have read the request. */
    readonly sent: boolean,
    /** Whether the client timed out or aborted the request, as opposed to the connection being refused or reset. */
    readonly silent: boolean,
    /** Whether the fault lies in this process, such as a lack of descriptors, and so says nothing about the node. */
    readonly local = false,
  ) {
    super(message);
  }
}

const MAX_ANSWER_BYTES = 16 << 20;
/** After this time, the client closes an idle connection. Nodes do so after 120 seconds. */
const IDLE_MS = 90_000;
/**
 * A waiting request doesn't reuse a connection that has been idle for this long. It expects no prompt answer, so it
 * would not notice if a NAT had dropped the connection.
 */
const WAITER_IDLE_MS = 5000;
/**
 * How long a ping or a slow handshake may continue. The limit is generous, because aborting the request would close a
 * connection that a later attempt can use.
 */
export const LINGER_MS = 8000;
// With TLS 1.3, a server refuses our certificate after our side of the handshake has finished, but before it reads the
// request. So a request that fails with such an error counts as not sent.
const CERTIFICATE_REFUSED = /^ERR_SSL_.*ALERT_.*(CERTIFICATE|UNKNOWN_CA)/;
// The errors of OpenSSL and BoringSSL when the server doesn't speak TLS. Only an error message depends on this pattern.
const NOT_TLS = /wrong.version.number|packet.length.too.long/i;
// The codes for a certificate that no trusted CA has signed. The Raft port has such a one, because it has its own CA.
const UNKNOWN_ISSUER = /^UNABLE_TO_(VERIFY_LEAF|GET_ISSUER)|SELF_SIGNED_CERT/;

// Before Bun 1.5, its node:http is built on fetch. It reports neither a connection nor an abort, and ignores a TLS
// context.
const OLD_BUN = /^1\.[0-4]\./.test(process.versions.bun ?? "");

/**
 * A node's two pools of connections. Waits and ordinary calls use only `shared`, so they can't take the connections in
 * `reserved` from renewals, releases, checks and pings.
 */
interface Agents {
  shared: http.Agent;
  reserved: http.Agent;
  /** The TLS context with which the agents were created. */
  tls: SecureContext | undefined;
}

/** One IP address of an endpoint, with its connections. Idle connections don't keep the process alive. */
export class Node {
  /** When the headers of the latest answer arrived, whatever its status. */
  heardAt = -Infinity;
  pinging = false;
  /** How many pings in a row have failed. */
  failedPings = 0;
  /**
   * The listeners of the streams that are open at this node. They are called when another node has answered a call that
   * this one left unanswered, with the time at which that call was sent here.
   */
  readonly onOvertaken = new Set<(sentAt: number) => void>();
  readonly #credentials: Credentials;
  #agents: Agents | undefined;
  readonly #secure: boolean;
  /** The URLs by which the cluster may name this node. */
  readonly #spellings: string[];
  /** How many requests are in flight, not counting waits. */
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

  /** Reports whether a URL that the cluster advertises refers to this node. */
  isAt(advertised: string): boolean {
    return this.#spellings.includes(advertised.toLowerCase());
  }

  /**
   * Returns the agents, and replaces them if the TLS context has changed. So no request uses a connection or TLS
   * session that was verified with a CA which has since been removed.
   */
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

  /**
   * Chooses the agent for a request. A request that may use reserved connections takes an idle shared one rather than
   * open a new connection.
   */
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

  /** Whether a request now would need a TLS handshake. */
  get needsHandshake(): boolean {
    return this.#secure && !this.hasIdleConnection;
  }

  /** Whether no connection is idle now, but one should be soon, because a request other than a wait is in flight. */
  get busy(): boolean {
    return this.#shortExchanges > 0 && !this.hasIdleConnection;
  }

  toString(): string {
    return hostOf(this.url) === this.address ? this.url.host : `${this.url.host} (${this.address})`;
  }

  /** Requests /livez, and reports whether there was any answer. It never throws. */
  async ping(signal: Signal): Promise<boolean> {
    const message: Message = { method: "GET", path: "/livez", purpose: "ping" };
    this.pinging = true;
    const answer = await this.exchange(message, LINGER_MS, signal).catch(() => undefined);
    this.pinging = false;
    this.failedPings = answer ? 0 : this.failedPings + 1;
    return answer !== undefined;
  }

  /**
   * Sends a request, and reads the whole answer. It throws a NetworkError if that fails, or takes longer than
   * `limitMs`.
   */
  async exchange(message: Message, limitMs: number, signal?: Signal): Promise<Answer> {
    const scope = new Scope(signal).timeout(limitMs);
    const short = message.purpose !== "wait";
    if (short) this.#shortExchanges++;
    try {
      const response = await this.open(message, scope.signal);
      const socket = response.socket as Socket | undefined; // other runtimes may have none
      const answer = await this.read(response, scope.signal);
      // A process that was paused can read the answer before it learns that it has finished writing the request
      // (writableLength is then not 0). Until it does, the request still owns the connection, and scope.abort() below
      // would close it. So let the event loop run once.
      if (socket?.writableLength) await sleep(0, undefined);
      return answer;
    } finally {
      if (short) this.#shortExchanges--;
      scope.abort();
    }
  }

  /**
   * @internal Sends a request, and resolves when the headers of the answer arrive. Aborting the signal also ends the
   * body.
   */
  open(message: Message, signal: Signal): Promise<http.IncomingMessage> {
    const { method, path, headers, body, purpose = "call", onConnected } = message;
    return new Promise((resolve, reject) => {
      if (signal.aborted) return reject(this.failure(signal.reason, false, signal));
      const agent = this.#agent(purpose);
      if (purpose === "wait") closeLongIdle(agent);
      // Fail if the request needs a new connection while the last descriptors are reserved for more urgent requests.
      // `false`, here and above, means that the request was not sent.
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
        // Register the connection, so that it can be closed for a more urgent request if descriptors run out.
        track(socket, request, purpose);
        if (request.reusedSocket) connected();
        else socket.once(this.#secure ? "secureConnect" : "connect", connected);
      });
      request.on("error", (error: NodeJS.ErrnoException) => {
        if (isAccessDenied(error)) return reject(new NetworkDeniedError(error));
        // The process is out of descriptors. makeRoom closes idle and less urgent connections, for the next attempt.
        if (isShortage(error)) {
          if (error.syscall) makeRoom(purpose); // without a syscall, makeRoom closed this request for another one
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

  /** @internal Reads the body of a response that `open` has returned. */
  read(response: http.IncomingMessage, signal: Signal): Promise<Answer> {
    return new Promise((resolve, reject) => {
      const chunks: Buffer[] = [];
      let bytes = 0;
      // The node has begun to answer, so the request counts as sent (`true`).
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

  /** Wraps an error in a NetworkError that names this node. If the signal has aborted, its reason replaces the error. */
  failure(error: unknown, sent: boolean, signal: Signal): NetworkError {
    let text = describe(signal.aborted ? signal.reason : error).trim();
    if (NOT_TLS.test(text)) text = "the server does not speak TLS: to use it unencrypted, write its endpoint with http://";
    const code = (error as NodeJS.ErrnoException | undefined)?.code;
    if (UNKNOWN_ISSUER.test(code ?? "")) text += "; check the CA file, and that this is the API's port, not Raft's";
    return new NetworkError(`${this.toString()}: ${text}`, sent, signal.aborted);
  }

  closeIdleConnections(): void {
    if (!this.#agents) return;
    for (const socket of [this.#agents.shared, this.#agents.reserved].flatMap(idleSockets)) socket.destroy();
  }
}

/** Returns the URLs that refer to a node: by its host name, with and without a final dot, and by its IP address. */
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

/** Returns the error for a request that found no free file descriptor. It is not `silent`, and it is `local`. */
function shortage(sent: boolean): NetworkError {
  return new NetworkError(
    "too many open files (EMFILE): this process has no descriptor left; raise ulimit -n",
    sent,
    false,
    true,
  );
}

/** Returns the host name or address in a URL, without the brackets around an IPv6 address. */
export function hostOf(url: URL): string {
  return url.hostname.replace(/^\[|\]$/g, "");
}
