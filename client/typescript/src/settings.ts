import { readFileSync } from "node:fs";
import { createSecureContext, type SecureContext, type SecureContextOptions } from "node:tls";
import { duration } from "./time.js";

export interface ClientOptions {
  /** URLs of nodes, as a list or with commas. Default: FENCEPOST_ENDPOINTS, or else ports 7001 to 7003 of 127.0.0.1. */
  endpoints?: string | readonly string[] | undefined;
  /** A bearer token. Default: FENCEPOST_AUTH_TOKEN. */
  authToken?: string | undefined;
  /** `ca`, `cert` and `key` as PEM text. Default: the files FENCEPOST_TLS_CA, FENCEPOST_TLS_CERT and FENCEPOST_TLS_KEY. */
  tls?: SecureContextOptions | undefined;
  /** How long a call is retried, beyond its wait. Default: 30 seconds. */
  patienceMs?: number | undefined;
}

export interface Settings {
  endpoints: string[];
  credentials: { authorization?: string };
  tls: SecureContext | undefined;
  patienceMs: number;
}

// The cluster remembers an Idempotency-Key for ten minutes. A later retry would be applied again.
const MAX_PATIENCE_MS = 9 * 60_000;
const LOCAL_NODES = "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003";

/** Checks the options, and fills them in from the environment. No error repeats a secret. */
export function settings(options: ClientOptions): Settings {
  const { env } = process;
  const listed = [options.endpoints ?? (env.FENCEPOST_ENDPOINTS?.trim() || LOCAL_NODES)].flat().join(",");
  if (listed.includes("@")) throw new TypeError("an endpoint must not have a user or password; use a bearer token");
  const endpoints = listed
    .split(",")
    .map((text) => text.trim())
    .filter(Boolean)
    .map(baseUrl);
  if (endpoints.length === 0) throw new TypeError("no endpoints");

  const token = (options.authToken ?? env.FENCEPOST_AUTH_TOKEN ?? "").trim();
  if (/[^!-~]/.test(token)) throw new TypeError("a bearer token must be printable ASCII, without spaces or line breaks");

  return {
    endpoints: [...new Set(endpoints)],
    credentials: token ? { authorization: `Bearer ${token}` } : {},
    tls: endpoints.some((url) => url.startsWith("https:")) ? secureContext(options.tls) : undefined,
    patienceMs: duration("patienceMs", options.patienceMs ?? 30_000, 0, MAX_PATIENCE_MS),
  };
}

function secureContext(tls: SecureContextOptions = { ca: pem("CA"), cert: pem("CERT"), key: pem("KEY") }): SecureContext {
  if (!tls.cert !== !tls.key) throw new TypeError("a client certificate and its key must be given together");
  return createSecureContext(tls);
}

function pem(kind: string): Buffer | undefined {
  const path = process.env[`FENCEPOST_TLS_${kind}`]?.trim();
  try {
    return path ? readFileSync(path) : undefined;
  } catch (error) {
    // The error would show the path, which could be the key itself.
    throw new TypeError(`FENCEPOST_TLS_${kind} must be the path of a readable file: ${(error as NodeJS.ErrnoException).code}`);
  }
}

/** Spells an endpoint with a scheme, and without a slash at the end. */
export function baseUrl(endpoint: string): string {
  if (/[?#]/.test(endpoint)) throw new TypeError("an endpoint must not have a query or fragment");
  const text = endpoint.includes("://") ? endpoint : `http://${endpoint}`;
  if (!/^https?:\/\/[^/\s]*[^/\s:](\/[^\s:]*)?$/i.test(text) || !URL.canParse(text)) {
    throw new TypeError(
      `the endpoint ${JSON.stringify(endpoint)} is not one URL like http://host:port; separate several by commas`,
    );
  }
  const url = new URL(text);
  const path = url.pathname.replace(/\/+$/, "");
  if (path === "/v1") throw new TypeError(`the endpoint ${endpoint} must not end in /v1, which the client adds`);
  return url.origin + path;
}
