import { isIPv4 } from "node:net";
/** @ts-ignore It is `any` in a project that doesn't load Node's types. */
import type { SecureContextOptions } from "node:tls";
import { Credentials, type Sources } from "./credentials.js";
import { caFile, pairFiles, tokenFile } from "./files.js";
import type { Hooks } from "./hooks.js";
import { Log, type Logger } from "./log.js";
import { checkHooks, checkOptions, OPTIONS } from "./options.js";
import { duration } from "./time.js";

export interface ClientOptions {
  /**
   * URLs of nodes, as a list or with commas. Default: FENCEPOST_ENDPOINTS, or else ports 7001 to 7003 of 127.0.0.1.
   * `host:port` means https if the client has TLS settings, if another endpoint is https, or if the client has an auth
   * token and any endpoint without a scheme is not loopback. Otherwise it means http.
   */
  endpoints?: string | readonly string[] | undefined;
  /** The auth token, which is sent as a bearer token. Default: FENCEPOST_AUTH_TOKEN. */
  authToken?: string | undefined;
  /**
   * A file with the auth token, in place of `authToken`. It is reread when it changes. Default:
   * FENCEPOST_AUTH_TOKEN_FILE.
   */
  authTokenFile?: string | undefined;
  /** Node's TLS options, such as `ca`, `cert` and `key` as PEM text. Any object, even `{}`, is a TLS setting. */
  tls?: SecureContextOptions | undefined;
  /** Paths of PEM files, which are reread when they change. Default, without `tls`: FENCEPOST_TLS_CA, _CERT and _KEY. */
  tlsFiles?: { ca?: string | undefined; cert?: string | undefined; key?: string | undefined } | undefined;
  /** How long a call is retried, in addition to any wait for a lease. Default: 30 seconds. */
  patienceMs?: number | undefined;
  /** Callbacks for the events of all of this client's leases. */
  hooks?: Hooks | undefined;
  /** Receives all warnings, such as that a lease is lost. Default: the console, and process warnings. */
  logger?: Logger | undefined;
}

/** A client's options, after validation and with the defaults filled in. */
export interface Settings {
  endpoints: string[];
  /** Whether the user has given TLS settings, or has written an endpoint with https://. */
  asksForTls: boolean;
  credentials: Credentials;
  patienceMs: number;
  /** Whether the user has set patienceMs. */
  patienceGiven: boolean;
  hooks: Hooks | undefined;
  log: Log;
}

// The cluster remembers an idempotency key for ten minutes. A later retry would be applied a second time.
const MAX_PATIENCE_MS = 9 * 60_000;
const LOCAL_NODES = "http://127.0.0.1:7001,http://127.0.0.1:7002,http://127.0.0.1:7003";

/** Validates the options, and fills in missing ones from the environment. Its errors never quote a secret. */
export function settings(options: ClientOptions): Settings {
  const log = new Log(options.logger);
  checkOptions("new Client", options, OPTIONS.client, log);
  checkOptions("tlsFiles", options.tlsFiles ?? undefined, OPTIONS.tlsFiles, log);
  checkHooks(options.hooks, log);

  const { env } = process;
  const listed = [options.endpoints ?? (env.FENCEPOST_ENDPOINTS?.trim() || LOCAL_NODES)].flat().join(",");
  if (listed.includes("@")) throw new TypeError("an endpoint must not have a user or password; use a bearer token");
  // `typed` has the endpoints as the user wrote them, with or without a scheme.
  const typed = listed
    .split(",")
    .map((text) => text.trim())
    .filter(Boolean);
  const asksForTls = hasTlsSettings(options) || typed.some((text) => /^https:\/\//i.test(text));
  const auth = tokenSources(options);
  const hasToken = auth.token !== "" || auth.tokenFile !== undefined;
  const leavesMachine = typed.some((text) => !text.includes("://") && !isLoopback(text));
  // The scheme of an endpoint that has none (C26).
  const scheme = asksForTls || (hasToken && leavesMachine) ? "https://" : "http://";
  const endpoints = typed.map((text) => baseUrl(text.includes("://") ? text : scheme + text));
  if (endpoints.length === 0) throw new TypeError("no endpoints");

  const secure = endpoints.some((url) => url.startsWith("https:"));
  return {
    endpoints: [...new Set(endpoints)],
    asksForTls,
    credentials: new Credentials({ ...auth, ...(secure && tlsSources(options)) }, log),
    patienceMs: duration("patienceMs", options.patienceMs ?? 30_000, 0, MAX_PATIENCE_MS),
    patienceGiven: typeof options.patienceMs === "number",
    hooks: options.hooks,
    log,
  };
}

/**
 * Warns of http:// endpoints if the user has asked for TLS elsewhere. An auth token alone causes no warning, because a
 * sidecar may add TLS.
 */
export function warnOfClearText({ endpoints, asksForTls, log }: Settings): void {
  const plain = endpoints.filter((url) => url.startsWith("http:"));
  if (plain.length === 0 || !asksForTls) return;
  log.warn(`endpoint ${plain.join(", ")} does not use TLS, so requests and any auth token travel in clear text; write it with https://`);
}

/**
 * Reports whether the host of an endpoint without a scheme is localhost, 127.x.x.x or [::1]. It doesn't parse the
 * endpoint as a URL, which would also accept spellings such as 127.1 that the other clients don't take for loopback.
 */
function isLoopback(endpoint: string): boolean {
  const host = endpoint.replace(/\/.*/, "").replace(/:\d+$/, "");
  return host.toLowerCase() === "localhost" || host === "[::1]" || (isIPv4(host) && host.startsWith("127."));
}

/** Reports whether the client has TLS settings. It throws if `tls` has a value such as `true` in place of an object. */
function hasTlsSettings(options: ClientOptions): boolean {
  let tls: unknown;
  let hasFiles: boolean;
  try {
    tls = options.tls;
    const { ca, cert, key } = tlsPaths(options);
    hasFiles = [ca, cert, key].some(Boolean);
  } catch {
    return true; // a getter in the options has thrown; it may read a file that exists only where TLS is used
  }
  if (!tls) return hasFiles;
  if (typeof tls !== "object") throw new TypeError(`tls must be an object, not a ${typeof tls}; for TLS with the default CAs, write tls: {}`);
  return true;
}

function variable(name: string): string | undefined {
  return process.env[`FENCEPOST_${name}`]?.trim();
}

/** Returns the auth token or its file. The environment is used only if neither option is given. */
function tokenSources({ authToken, authTokenFile }: ClientOptions): Sources {
  // An option that is null counts as not given.
  if ((authToken ?? authTokenFile ?? null) === null) [authToken, authTokenFile] = [variable("AUTH_TOKEN"), variable("AUTH_TOKEN_FILE")];
  const token = (authToken ?? "").trim();
  // "!" to "~" are the visible ASCII characters.
  if (/[^!-~]/.test(token)) throw new TypeError("a bearer token must be printable ASCII, without spaces or line breaks");
  if (token && authTokenFile) {
    throw new TypeError("give a bearer token (FENCEPOST_AUTH_TOKEN) or a token file (FENCEPOST_AUTH_TOKEN_FILE), not both");
  }
  return { token, tokenFile: authTokenFile ? tokenFile(authTokenFile) : undefined };
}

/** Returns the paths of the TLS files. The environment is used only if neither `tls` nor `tlsFiles` is given. */
function tlsPaths({ tls, tlsFiles }: ClientOptions): NonNullable<ClientOptions["tlsFiles"]> {
  return tlsFiles ?? (tls ? {} : { ca: variable("TLS_CA"), cert: variable("TLS_CERT"), key: variable("TLS_KEY") });
}

function tlsSources(options: ClientOptions): Partial<Sources> {
  const { tls } = options;
  const { ca, cert, key } = tlsPaths(options);
  // Refuse a certificate without its private key, or the reverse, both among the files and in `tls`.
  if (!cert !== !key || !tls?.cert !== !tls?.key) throw new TypeError("a client certificate and its key must be given together");
  return { tls: tls || {}, ca: ca ? caFile(ca) : undefined, pair: cert && key ? pairFiles(cert, key) : undefined };
}

/** Validates an endpoint that has a scheme, and returns its normalized URL, without a slash at the end. */
export function baseUrl(endpoint: string): string {
  if (/[?#]/.test(endpoint)) throw new TypeError("an endpoint must not have a query or fragment");
  // The pattern allows no white space, and no colon at the end of the host or in the path. So it also catches two URLs
  // without a comma between them.
  if (!/^https?:\/\/[^/\s]*[^/\s:](\/[^\s:]*)?$/i.test(endpoint) || !URL.canParse(endpoint)) {
    throw new TypeError(
      `the endpoint ${JSON.stringify(endpoint)} is not one URL like http://host:port; separate several by commas`,
    );
  }
  const url = new URL(endpoint);
  const path = url.pathname.replace(/\/+$/, "");
  if (path === "/v1") throw new TypeError(`the endpoint ${endpoint} must not end in /v1, which the client adds`);
  return url.origin + path;
}
