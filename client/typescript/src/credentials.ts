import { createSecureContext, type SecureContext, type SecureContextOptions } from "node:tls";
import type { Pair, Reloaded } from "./files.js";
import type { Log } from "./log.js";
import { Scope } from "./scope.js";
import { now, sleep } from "./time.js";

export const REREAD_MS = 1000;

/** Where credentials come from. Files override what is fixed. */
export interface Sources {
  token: string;
  tokenFile?: Reloaded<string> | undefined;
  /** @internal It is undefined if no endpoint needs TLS. */
  tls?: SecureContextOptions | undefined;
  ca?: Reloaded<string> | undefined;
  pair?: Reloaded<Pair> | undefined;
}

export function authorization(token: string): { authorization?: string } {
  return token ? { authorization: `Bearer ${token}` } : {};
}

/**
 * The token and the TLS context that requests are sent with, while their files are replaced. Only a node can tell that the
 * file's token is half written, or newer than the node's permissions. So the last accepted token stands in while it is refused.
 */
export class Credentials {
  /** @internal It is replaced when the TLS files change. */
  tls: SecureContext | undefined;
  readonly #sources: Sources;
  readonly #log: Log;
  #reading: Promise<void> | undefined;
  #readAt = now();
  #accepted = "";
  #replaced = false;
  /** The first 401 since a token was accepted, or the file changed. */
  #refusedAt: number | undefined;
  /** It is undefined until the file's token is refused. */
  #fallBackUntil: number | undefined;

  constructor(sources: Sources, log: Log) {
    this.#log = log;
    this.#sources = sources;
    this.tls = this.#secureContext();
  }

  get token(): string {
    const { token, tokenFile } = this.#sources;
    return now() < (this.#fallBackUntil ?? 0) ? this.#accepted : (tokenFile?.value ?? token);
  }

  /** @internal */
  get tlsOptions(): SecureContextOptions | undefined {
    const { tls, ca, pair } = this.#sources;
    return tls && { ...tls, ...(ca && { ca: ca.value }), ...pair?.value };
  }

  /** Whether the token comes from a file. */
  get tokenCanChange(): boolean {
    return this.#sources.tokenFile !== undefined;
  }

  /** Rereads the files if that is due. A file system can hang, so it waits only until the read is `boundMs` old. */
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

  /** Takes the status of the answer to a request with this token. */
  async note(token: string, status = 0): Promise<void> {
    const file = this.#sources.tokenFile;
    if (!file) return;
    if (status === 401) {
      await this.refresh(0, REREAD_MS);
      this.#refuse(token, file.value);
    } else if ([200, 403, 404, 409, 412].includes(status) && (token === file.value || this.#accepted !== file.value)) {
      [this.#accepted, this.#refusedAt] = [token, undefined];
    }
  }

  /** Whether a 401 may be part of a rotation. A token that was wrong from the start is not. */
  rotating(patienceMs: number): boolean {
    const refusedForMs = this.#refusedAt === undefined ? 0 : now() - this.#refusedAt;
    return (this.#accepted !== "" || this.#replaced) && refusedForMs < patienceMs;
  }

  #refuse(token: string, latest: string): void {
    this.#refusedAt ??= now();
    if (token === this.#accepted) {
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
