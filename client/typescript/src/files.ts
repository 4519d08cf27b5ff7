import { createPrivateKey, X509Certificate } from "node:crypto";
import { existsSync, readFileSync, statSync } from "node:fs";
import { readFile, stat } from "node:fs/promises";
import { isAbsolute, resolve } from "node:path";
import { describe } from "./errors.js";
import type { Log } from "./log.js";
import { wallClock } from "./time.js";

const MAX_FILE_BYTES = 4 << 20;
const MAX_TOKEN_BYTES = 16 << 10;

/** Files that are read together, and the value of their last good content. */
export class Reloaded<T> {
  value: T;
  readonly #what: string;
  readonly #paths: string[];
  readonly #parse: (texts: string[], before?: T) => T;
  /** A pipe has nothing more to give. */
  readonly #once: boolean;
  #texts: string[];
  #failures = 0;

  /** It throws a TypeError if the files can't be used. `parse` throws if their texts are bad, and must not quote them. */
  constructor(what: string, paths: string[], parse: (texts: string[], before?: T) => T) {
    if (paths.some((path) => /^fp_|-----BEGIN/.test(path) && !existsSync(path))) {
      throw new TypeError(`${what} must be the path of a file, not a token or PEM text`);
    }
    this.#paths = paths.map(absolute);
    this.#what = `${what} ${this.#paths.join(" with ")}`;
    this.#parse = parse;
    try {
      const stats = this.#paths.map((path) => bounded(statSync(path)));
      this.#once = !stats.every((file) => file.isFile());
      this.#texts = this.#paths.map((path) => text(readFileSync(path)));
      this.value = parse(this.#texts);
    } catch (error) {
      throw new TypeError(`${this.#what}: ${describe(error)}`);
    }
  }

  /** It compares the content: size and modification time can stay the same when a file changes. It never rejects. */
  async reload(log: Log): Promise<void> {
    if (this.#once) return;
    try {
      const texts = await Promise.all(
        this.#paths.map(async (path) => {
          bounded(await stat(path));
          return text(await readFile(path));
        }),
      );
      if (texts.some((now, i) => now !== this.#texts[i])) this.value = this.#parse(texts, this.value);
      this.#texts = texts;
      this.#failures = 0;
    } catch (error) {
      // The first failure may be in the middle of a replacement.
      if (++this.#failures === 2) log.notice(`${this.#what} can't be used, so its last good content stays in use`, error);
    }
  }
}

/** Resolves neither links nor "..": the links may be what changes. */
function absolute(path: string): string {
  if (process.platform === "win32") return resolve(path);
  return isAbsolute(path) ? path : `${process.cwd()}/${path}`;
}

function bounded<S extends { size: number }>(file: S): S {
  if (file.size > MAX_FILE_BYTES) throw new Error(`it has ${file.size} bytes, and the limit is ${MAX_FILE_BYTES}`);
  return file;
}

function text(content: Buffer): string {
  return content.toString().replace(/^\uFEFF/, "");
}

export function tokenFile(path: string): Reloaded<string> {
  return new Reloaded("the token file", [path], ([content = ""]) => {
    const token = content.trim();
    if (!token) throw new Error("it is empty");
    if (/[^!-~]/.test(token)) throw new Error("it must have one token: visible ASCII characters, without a space");
    if (token.length > MAX_TOKEN_BYTES)
      throw new Error(`its token has ${token.length} bytes, and the limit is ${MAX_TOKEN_BYTES}`);
    return token;
  });
}

export function caFile(path: string): Reloaded<string> {
  return new Reloaded<string>("the CA file", [path], ([ca = ""], before) => {
    if (before !== undefined) refuseCutOff(ca);
    new X509Certificate(ca); // TLS would take any text, and then trust nobody
    return ca;
  });
}

export interface Pair {
  cert: string;
  key: string;
}

export function pairFiles(certPath: string, keyPath: string): Reloaded<Pair> {
  return new Reloaded<Pair>("the client certificate", [certPath, keyPath], ([cert = "", key = ""], before) => {
    if (before) refuseCutOff(cert);
    if (!new X509Certificate(cert).checkPrivateKey(createPrivateKey(key))) throw new Error("the key does not match");
    if (before && validNow(before.cert) && !validNow(cert)) throw new Error("it has expired, or is not valid yet");
    return { cert, key };
  });
}

/** The certificates before the cut would pass for the whole file. */
function refuseCutOff(pem: string): void {
  if (pem.split("-----BEGIN").length > pem.split(/-----END [^-]+-----/).length) {
    throw new Error("it ends in the middle of a certificate");
  }
}

function validNow(pem: string): boolean {
  const { validFrom, validTo } = new X509Certificate(pem);
  return Date.parse(validFrom) <= wallClock() && wallClock() <= Date.parse(validTo);
}
