// The API's documents, under short names. `npm run generate` writes openapi.ts.
import type { components } from "./openapi.js";

export type Schemas = components["schemas"];

/** An error document. Its `code` decides which other fields it has. */
export type Problem = Schemas[Exclude<Extract<keyof Schemas, `${string}Problem`>, "Problem">];
export type Code = Problem["code"];
export type WatchEvent = Schemas["Event"];
export type TxnResult = Schemas["Txn"];

/** What tells a document from other JSON: a field with an uncommon name, or a test. */
export type Expect<T> = keyof T | ((document: Partial<T>) => boolean);

/** Whether an answer has an uncommon name of the API, or only these fields. A test's fake node may leave some out. */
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

/** Refuses text that UTF-8 would change. */
export function wellFormed(text: string): string {
  if (/\p{Surrogate}/u.test(text)) throw new TypeError("the text has half of a surrogate pair, which UTF-8 can't encode");
  return text;
}

/** A bad argument that a node would refuse, too. It has the code of that refusal. */
class InvalidNameError extends TypeError {
  readonly code: Code = "invalid_request";
}

/** Escapes a name for a path. It refuses what a proxy could clean into another name; the cluster checks the rest. */
export function escape(name: string): string {
  const segments = wellFormed(name).split("/");
  if (segments.some((segment) => ["", ".", ".."].includes(segment))) {
    throw new InvalidNameError(`the name ${JSON.stringify(name)} has an empty, "." or ".." segment`);
  }
  return segments.map(encodeURIComponent).join("/");
}
