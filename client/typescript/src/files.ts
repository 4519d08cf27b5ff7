// Reads the files with the auth token, the CAs and the client certificate, and rereads them when they change (C16).

import { createPrivateKey, X509Certificate } from "node:crypto";
import { existsSync, readFileSync, statSync } from "node:fs";
import { readFile, stat } from "node:fs/promises";
import { isAbsolute, resolve } from "node:path";
import { describe } from "./errors.js";
import type { Log } from "./log.js";
import { wallClock } from "./time.js";

const MAX_FILE_BYTES = 4 << 20;
const MAX_TOKEN_BYTES = 16 << 10;
/** Advice for a file that can't be parsed. Windows PowerShell's `>` writes UTF-16, which looks right in an editor. */
const SAVE_AS_UTF8 = "if the file is in UTF-16, save it as UTF-8";

/** A value that is parsed from one or more files. If the files become unusable, the last good value stays. */
export class Reloaded<T> {
  value: T;
  readonly #what: string;
  readonly #paths: string[];
  readonly #parse: (texts: string[], before?: T) => T;
  /** Whether the files are read only once, because one is not a regular file. A pipe can't be read again. */
  readonly #once: boolean;
  /** The contents from which `value` was parsed. */
  #texts: string[];
  /** How many reloads in a row have failed. */
  #failures = 0;

  /**
   * Reads the files, and throws a TypeError if they can't be used. `what` names them in errors.
   *
   * `parse` gets their contents and, on a reload, the previous value. It throws if the contents are invalid. Its error
   * must not quote them, because they are secret.
   */
  constructor(what: string, paths: string[], parse: (texts: string[], before?: T) => T) {
    // Errors quote the path, so catch a secret that was passed in its place. Auth tokens begin with fp_.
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
      throw new TypeError(`${this.#what}: ${describe(error)}`, { cause: error });
    }
  }

  /**
   * Rereads the files, and updates the value if they have changed. It compares their contents, because size and
   * modification time can stay the same when a file changes. It never rejects.
   */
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
      // Log only the second failure in a row: the first may have caught the files while they were being replaced.
      if (++this.#failures === 2) log.notice(`${this.#what} can't be used, so its last good content stays in use`, error);
    }
  }
}

/**
 * Makes a path absolute. It resolves neither symbolic links nor "..", because files may be replaced by changing a link.
 */
function absolute(path: string): string {
  if (process.platform === "win32") return resolve(path);
  return isAbsolute(path) ? path : `${process.cwd()}/${path}`;
}

/** Returns the file's stats, or throws if the file is too large. */
function bounded<S extends { size: number }>(file: S): S {
  if (file.size > MAX_FILE_BYTES) throw new Error(`it has ${file.size} bytes, and the limit is ${MAX_FILE_BYTES}`);
  return file;
}

/** Decodes a file's content, and drops a byte order mark. */
function text(content: Buffer): string {
  return content.toString().replace(/^\uFEFF/, "");
}

export function tokenFile(path: string): Reloaded<string> {
  return new Reloaded("the token file", [path], ([content = ""]) => {
    const token = content.trim();
    if (!token) throw new Error("it is empty");
    // "!" to "~" are the visible ASCII characters.
    if (/[^!-~]/.test(token)) throw new Error(`it must have one token: visible ASCII characters, without a space; ${SAVE_AS_UTF8}`);
    if (token.length > MAX_TOKEN_BYTES)
      throw new Error(`its token has ${token.length} bytes, and the limit is ${MAX_TOKEN_BYTES}`);
    return token;
  });
}

export function caFile(path: string): Reloaded<string> {
  return new Reloaded<string>("the CA file", [path], ([ca = ""], before) => {
    // On a reload (`before` is the previous content), the file may be only half written.
    if (before !== undefined) refuseCutOff(ca);
    parsePem(() => new X509Certificate(ca)); // throws for an invalid certificate; TLS would accept any text, and then trust nobody
    return ca;
  });
}

/** A client certificate and its private key, as PEM text. */
export interface Pair {
  cert: string;
  key: string;
}

export function pairFiles(certPath: string, keyPath: string): Reloaded<Pair> {
  return new Reloaded<Pair>("the client certificate", [certPath, keyPath], ([cert = "", key = ""], before) => {
    if (before) refuseCutOff(cert);
    const matches = parsePem(() => new X509Certificate(cert).checkPrivateKey(createPrivateKey(key)));
    if (!matches) throw new Error("the key does not match");
    // On a reload, keep a valid certificate until its replacement is valid, too.
    if (before && validNow(before.cert) && !validNow(cert)) throw new Error("it has expired, or is not valid yet");
    return { cert, key };
  });
}

/** Runs a function that parses PEM text, and adds advice to its error, in which OpenSSL names no cause. */
function parsePem<T>(parse: () => T): T {
  try {
    return parse();
  } catch (cause) {
    throw new Error(`it can't be read as PEM (${describe(cause)}); ${SAVE_AS_UTF8}`, { cause });
  }
}

/**
 * Throws if the PEM text ends inside a certificate. Otherwise, the certificates before that one would be taken for the
 * whole file.
 */
function refuseCutOff(pem: string): void {
  // There are more BEGIN lines than complete END lines.
  if (pem.split("-----BEGIN").length > pem.split(/-----END [^-]+-----/).length) {
    throw new Error("it ends in the middle of a certificate");
  }
}

function validNow(pem: string): boolean {
  const { validFrom, validTo } = new X509Certificate(pem);
  return Date.parse(validFrom) <= wallClock() && wallClock() <= Date.parse(validTo);
}
