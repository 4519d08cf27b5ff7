import { createSecureContext, type SecureContext, type SecureContextOptions } from "node:tls";
import type { Pair, Reloaded } from "./files.js";
import type { Log } from "./log.js";
import { Scope } from "./scope.js";
import { now, sleep } from "./time.js";

/** How often the files with credentials are reread while the client is in use. */
export const REREAD_MS = 1000;

/**
 * Where credentials come from. A Reloaded is a file that can be reread, and its `value` is the last good content. That
 * content overrides the corresponding fixed value.
 */
export interface Sources {
  /** The fixed auth token, or "" for none. */
  token: string;
  tokenFile?: Reloaded<string> | undefined;
  /** @internal The fixed TLS options. It is undefined if no endpoint needs TLS. */
  tls?: SecureContextOptions | undefined;
  ca?: Reloaded<string> | undefined;
  /** The client certificate and its private key. */
  pair?: Reloaded<Pair> | undefined;
}

/** Returns the Authorization header for an auth token, or no header if the auth token is empty. */
export function authorization(token: string): { authorization?: string } {
  return token ? { authorization: `Bearer ${token}` } : {};
}

/**
 * Supplies the auth token and the TLS context for requests, and follows changes to their files (C16, C17).
 *
 * A new auth token in the file may be half written, or may not be in the nodes' permissions yet. The client can only
 * learn that from a 401. So while the file's auth token is refused, it falls back to the last one that was accepted.
 */
export class Credentials {
  /** @internal The TLS context. It is replaced by a new object when the TLS files change. */
  tls: SecureContext | undefined;
  readonly #sources: Sources;
  readonly #log: Log;
  /** The reread that is in progress, if any. */
  #reading: Promise<void> | undefined;
  #readAt = now();
  /** The last auth token that a node accepted, or "" if there is none yet. */
  #accepted = "";
  /** Whether the auth token in the file has ever changed. */
  #replaced = false;
  /** When the first 401 arrived since an auth token was last accepted or the file last changed. */
  #refusedAt: number | undefined;
  /**
   * Until this time, #accepted is sent in place of the file's auth token. It is undefined as long as no such fallback
   * has been needed for the file's current auth token.
   */
  #fallBackUntil: number | undefined;

  constructor(sources: Sources, log: Log) {
    this.#log = log;
    this.#sources = sources;
    this.tls = this.#secureContext();
  }

  /** The auth token to send now. */
  get token(): string {
    const { token, tokenFile } = this.#sources;
    return now() < (this.#fallBackUntil ?? 0) ? this.#accepted : (tokenFile?.value ?? token);
  }

  /** @internal The fixed TLS options, overridden by the content of the files. */
  get tlsOptions(): SecureContextOptions | undefined {
    const { tls, ca, pair } = this.#sources;
    return tls && { ...tls, ...(ca && { ca: ca.value }), ...pair?.value };
  }

  /** Whether the auth token comes from a file. */
  get tokenCanChange(): boolean {
    return this.#sources.tokenFile !== undefined;
  }

  /**
   * Rereads the files if the last read began at least `maxAgeMs` ago. A file system can hang, so this waits for the
   * read only until `boundMs` after it began.
   */
  async refresh(maxAgeMs = REREAD_MS, boundMs = REREAD_MS / 10): Promise<void> {
    const { tokenFile, ca, pair } = this.#sources;
    if (!this.#reading && (tokenFile ?? ca ?? pair) && now() - this.#readAt >= maxAgeMs) {
      this.#readAt = now();
      this.#reading = this.#reload().finally(() => (this.#reading = undefined));
    }
    const leftMs = this.#readAt + boundMs - now();
    if (!this.#reading || leftMs <= 0) return;
    const waiting = new Scope();
    await Promise.race([this.#reading, sleep(leftMs, waiting.signal)]);
    waiting.abort();
  }

  /** Records whether a node accepted an auth token, given the HTTP status of the answer to a request that carried it. */
  async note(token: string, status = 0): Promise<void> {
    const file = this.#sources.tokenFile;
    if (!file) return;
    if (status === 401) {
      // Reread the file now, however recent the last read, and wait up to REREAD_MS for it.
      await this.refresh(0, REREAD_MS);
      this.#refuse(token, file.value);
    } else if ([200, 403, 404, 409, 412].includes(status) && (token === file.value || this.#accepted !== file.value)) {
      // These statuses show that the request was authenticated. The file's auth token always becomes #accepted. An
      // older one does so only until the file's has been accepted, so that a late answer can't bring it back.
      [this.#accepted, this.#refusedAt] = [token, undefined];
    }
  }

  /**
   * Reports whether a 401 may be due to a rotation of the auth token. Two things must hold: an auth token has been
   * accepted before or the file has changed, and the refusals have lasted for less than `patienceMs`.
   */
  rotating(patienceMs: number): boolean {
    const refusedForMs = this.#refusedAt === undefined ? 0 : now() - this.#refusedAt;
    return (this.#accepted !== "" || this.#replaced) && refusedForMs < patienceMs;
  }

  /**
   * Handles a 401 for `token`. `latest` is the auth token in the file. If the fallback was refused, the next request
   * uses the file's auth token. If the file's was refused, the fallback is used for the next REREAD_MS.
   */
  #refuse(token: string, latest: string): void {
    this.#refusedAt ??= now();
    if (token === this.#accepted) {
      // End the fallback, if there is one. 0 and not undefined, so that the notice below is not logged again.
      this.#fallBackUntil &&= 0;
    } else if (token === latest && this.#accepted) {
      if (this.#fallBackUntil === undefined) {
        this.#log.notice("the token in the token file is refused", "the previous one is tried, too");
      }
      this.#fallBackUntil = now() + REREAD_MS;
    }
  }

  async #reload(): Promise<void> {
    const { tokenFile, ca, pair } = this.#sources;
    const before = { token: tokenFile?.value, ca: ca?.value, pair: pair?.value };
    await Promise.all([tokenFile?.reload(this.#log), ca?.reload(this.#log), pair?.reload(this.#log)]);
    if (tokenFile?.value !== before.token) [this.#replaced, this.#refusedAt, this.#fallBackUntil] = [true, undefined, undefined];
    try {
      if (ca?.value !== before.ca || pair?.value !== before.pair) this.tls = this.#secureContext();
    } catch (error) {
      this.#log.notice("the TLS files can't be used, so their last good content stays in use", error);
    }
  }

  #secureContext(): SecureContext | undefined {
    const options = this.tlsOptions;
    return options && createSecureContext(options);
  }
}
