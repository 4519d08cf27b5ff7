// Short names for the types of the API's JSON bodies, and helpers that parse bodies and escape names. `npm run
// generate` writes openapi.ts from the OpenAPI document.

import type { components } from "./openapi.js";

export type Schemas = components["schemas"];

/**
 * An error document: the union of all schemas whose names end in "Problem", except the general one of just that name.
 * Its `code` decides which other fields it has.
 */
export type Problem = Schemas[Exclude<Extract<keyof Schemas, `${string}Problem`>, "Problem">];
export type Code = Problem["code"];
export type WatchEvent = Schemas["Event"];
export type TxnResult = Schemas["Txn"];

/**
 * How to tell the expected JSON body from other JSON, such as a proxy's (C2): either the name of an uncommon field that
 * the body must have, or a function that tests it.
 */
export type Expect<T> = keyof T | ((document: Partial<T>) => boolean);

/**
 * Reports whether a JSON body looks like the cluster's: it has a field name that is peculiar to the API, or it has no
 * fields but the given ones. It need not have them all, because a test's fake node may leave some out.
 */
export function isOurs(answer: object, fields: readonly string[]): boolean {
  const uncommon = ["watermark", "value_base64", "expires_in_ms"].some((name) => name in answer);
  return uncommon || Object.keys(answer).every((name) => fields.includes(name));
}

/** @internal Parses a JSON object. The result is undefined for anything else, and if the object is not as expected. */
export function parse<T extends object>(text: Buffer | string, expect: Expect<T>): T | undefined {
  try {
    const document = JSON.parse(text.toString()) as T;
    const expected = typeof expect === "function" ? expect(document) : expect in document;
    return expected ? document : undefined;
  } catch {
    return undefined;
  }
}

/** How an error refers to the argument that names a lease. */
export const LEASE_NAME = "the lease's name";

/** Returns the text, or throws if it is no string, or UTF-8 can't encode it unchanged. `what` names the argument. */
export function wellFormed(text: string, what: string): string {
  if (typeof text !== "string") throw new TypeError(`${what} must be a string, but it is ${text === null ? "null" : `of type ${typeof text}`}`);
  if (!text.isWellFormed()) throw new TypeError(`${what} has half of a surrogate pair, which UTF-8 can't encode`);
  return text;
}

/** The error for an invalid name of a lease or key. Its `code` is the one with which a node would refuse that name. */
class InvalidNameError extends TypeError {
  readonly code: Code = "invalid_request";
}

/**
 * Escapes the name of a lease or key for a URL's path. It throws for a name that a proxy could normalize into another
 * name. The cluster does all other validation. `what` names the argument.
 */
export function escape(name: string, what = LEASE_NAME): string {
  const segments = wellFormed(name, what).split("/");
  if (segments.some((segment) => ["", ".", ".."].includes(segment))) {
    throw new InvalidNameError(`the name ${JSON.stringify(name)} has an empty, "." or ".." segment`);
  }
  return segments.map(encodeURIComponent).join("/");
}
