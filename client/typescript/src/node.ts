// This uses node:http, because fetch can't choose among the addresses of a name, take a private CA
// without a dependency, or tell whether a failed request was sent.
import * as http from "node:http";
import * as https from "node:https";
import { isIP } from "node:net";
import type { SecureContext } from "node:tls";
import type { Credentials } from "./credentials.js";
import { describe } from "./errors.js";
import { Scope } from "./scope.js";

export interface Message {
  method: "GET" | "POST" | "PUT" | "DELETE";
  /** Escaped, and with the query. It is sent as it is. */
  path: string;
  headers?: http.OutgoingHttpHeaders;
  body?: Buffer;
  /** Called when the request has a connection, so that the node may read it. */
  onConnected?: () => void;
}

export interface Answer {
  status: number;
  headers: http.IncomingHttpHeaders;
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
  ) {
    super(message);
  }
}

const MAX_ANSWER_BYTES = 16 << 20;
const IDLE_MS = 30_000;
// With TLS 1.3, a server refuses our certificate after our side of the handshake, but before it reads the request.
const CERTIFICATE_REFUSED = /^ERR_SSL_.*ALERT_.*(CERTIFICATE|UNKNOWN_CA)/;

/** One address of an endpoint, with its connections. Idle ones don't keep the process alive. */
export class Node {
  readonly #credentials: Credentials;
  #connections: { agent: http.Agent; tls: SecureContext | undefined } | undefined;
  readonly #secure: boolean;

  constructor(
    readonly url: URL,
    readonly address: string,
    credentials: Credentials,
  ) {
    this.#credentials = credentials;
    this.#secure = url.protocol === "https:";
  }

  /** A new TLS context gets a new agent, so that no request uses a connection or session that a removed CA vouched for. */
  #agent(): http.Agent {
    const { tls } = this.#credentials;
    if (this.#connections && this.#connections.tls === tls) return this.#connections.agent;
    this.closeIdleConnections(); // the busy ones time out once they are idle
    const options = { keepAlive: true, timeout: IDLE_MS };
    const servername = isIP(hostOf(this.url)) ? "" : this.url.hostname; // the certificate is checked against this
    const agent = this.#secure ? new https.Agent({ ...options, servername, secureContext: tls }) : new http.Agent(options);
    this.#connections = { agent, tls };
    return agent;
  }

  toString(): string {
    return hostOf(this.url) === this.address ? this.url.host : `${this.url.host} (${this.address})`;
  }

  /** Sends a request, and reads the whole answer within the time. */
  async exchange(message: Message, limitMs: number, signal?: AbortSignal): Promise<Answer> {
    const scope = new Scope(signal).timeout(limitMs);
    try {
      return await this.read(await this.open(message, scope.signal), scope.signal);
    } finally {
      scope.abort();
    }
  }

  /** Sends a request, and waits for the head of its answer. The signal also ends the body. */
  open({ method, path, headers, body, onConnected }: Message, signal: AbortSignal): Promise<http.IncomingMessage> {
    return new Promise((resolve, reject) => {
      if (signal.aborted) return reject(this.failure(signal.reason, false, signal));
      let sent = false;
      const request = (this.#secure ? https : http).request({
        agent: this.#agent(),
        host: this.address,
        port: this.url.port,
        method,
        path: this.url.pathname.replace(/\/$/, "") + path,
        headers: { ...headers, host: this.url.host },
      });
      const destroy = () => request.destroy(new Error("aborted"));
      signal.addEventListener("abort", destroy);
      request.on("close", () => signal.removeEventListener("abort", destroy));
      const connected = () => {
        sent = true;
        onConnected?.();
      };
      request.on("socket", (socket) => {
        if (request.reusedSocket) connected();
        else socket.once(this.#secure ? "secureConnect" : "connect", connected);
      });
      request.on("error", (error: NodeJS.ErrnoException) => {
        reject(this.failure(error, sent && !CERTIFICATE_REFUSED.test(error.code ?? ""), signal));
      });
      request.on("response", resolve);
      request.end(body);
    });
  }

  async read(response: http.IncomingMessage, signal: AbortSignal): Promise<Answer> {
    const chunks: Buffer[] = [];
    let bytes = 0;
    try {
      for await (const chunk of response as AsyncIterable<Buffer>) {
        if ((bytes += chunk.length) > MAX_ANSWER_BYTES) throw new Error("the answer is too long to be fencepost's");
        chunks.push(chunk);
      }
    } catch (error) {
      throw this.failure(error, true, signal);
    }
    return { status: response.statusCode ?? 0, headers: response.headers, body: Buffer.concat(chunks) };
  }

  failure(error: unknown, sent: boolean, signal: AbortSignal): NetworkError {
    return new NetworkError(
      `${this.toString()}: ${describe(signal.aborted ? signal.reason : error).trim()}`,
      sent,
      signal.aborted,
    );
  }

  closeIdleConnections(): void {
    for (const socket of Object.values(this.#connections?.agent.freeSockets ?? {}).flat()) socket?.destroy();
  }
}

/** The name or address in a URL, without the brackets of IPv6. */
export function hostOf(url: URL): string {
  return url.hostname.replace(/^\[|\]$/g, "");
}
