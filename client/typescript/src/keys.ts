// The key-value store: reads keys, and builds the calls that write them. Lease (lease.ts) sends those calls.
//
// In a Call, the field `key` is the idempotency key, and not a stored key. Reads pass null, because they need none.
// `expect` tells the cluster's answer from a proxy's: it is the name of a field that the answer must have, or a test.

import { type Call, type Cluster, post } from "./cluster.js";
import { refusedAs } from "./errors.js";
import { escape, isOurs, type Schemas, wellFormed } from "./wire.js";

/** Bytes, or text that is stored as UTF-8. */
export type Value = Uint8Array | string;

export interface Condition {
  /** The write succeeds only if the key has this version. 0 means that the key must have no value. */
  ifVersion?: number | undefined;
}

export interface PutOptions extends Condition {
  /** Stored with the value. */
  contentType?: string | undefined;
  /** If true, and this write creates the key, the key is open: no lease owns it. */
  open?: boolean | undefined;
}

/** One step of a transaction. No key may occur twice. */
export type Operation =
  | ({ op: "put"; key: string; value: Value } & PutOptions)
  | ({ op: "delete" | "fence"; key: string } & Condition)
  | { op: "check"; key: string; ifVersion: number };

/** A key that has a value. */
export type Entry = Omit<Schemas["Key"], "value_base64"> & {
  /** @ts-ignore It is `any` in a project that doesn't load Node's types. */
  value: Buffer;
};

export interface ListOptions {
  /** Lists only keys that begin with this prefix. */
  prefix?: string | undefined;
  /** Only keys that sort after this one. */
  after?: string | undefined;
  /** Include the values. */
  values?: boolean | undefined;
  signal?: AbortSignal | undefined;
}

/** A key in a list without values. */
export type KeyInfo = Omit<Entry, "value">;

const PAGE_SIZE = 1000;

/** The lease under which a write is made. */
type Writer = Pick<Schemas["Acquired"], "name" | "token">;

/** Reads a key. It returns undefined if the key has no value. */
export async function get(cluster: Cluster, key: string, signal?: AbortSignal): Promise<Entry | undefined> {
  try {
    const call = { ...keyCall("GET", key), headers: { accept: "application/json" }, key: null, signals: [signal] };
    const { value_base64, ...rest } = (await cluster.call<Schemas["Key"]>({ ...call, expect: "watermark" })).document;
    return { ...rest, value: Buffer.from(value_base64 ?? "", "base64") };
  } catch (error) {
    if (refusedAs(error, "not_found")) return undefined;
    throw error;
  }
}

export async function* list(cluster: Cluster, options: ListOptions): AsyncGenerator<Entry | KeyInfo, void> {
  const { prefix, values, signal } = options;
  let { after } = options;
  do {
    const query = new URLSearchParams({ limit: String(PAGE_SIZE) });
    if (prefix) query.set("prefix", wellFormed(prefix, "prefix"));
    if (after) query.set("after", wellFormed(after, "after"));
    if (values) query.set("values", "true");
    const call = { method: "GET", path: `/v1/kv?${query.toString()}`, what: "list keys", key: null } as const;
    const page = (await cluster.call<Schemas["Keys"]>({ ...call, expect: isPage, signals: [signal] })).document;
    for (const { value_base64, ...info } of page.keys) {
      signal?.throwIfAborted();
      yield values ? { ...info, value: Buffer.from(value_base64 ?? "", "base64") } : info;
    }
    after = page.next;
  } while (after);
}

export function putCall(
  writer: Writer,
  key: string,
  value: Value,
  { contentType, open, ifVersion }: PutOptions,
): Call<Schemas["Put"]> {
  const headers = {
    ...guard(writer, ifVersion),
    ...(contentType && { "content-type": contentType }),
    ...(open && { "fencing-open": "true" }),
  };
  return { ...keyCall("PUT", key), headers, body: bytes(value), expect: "watermark" };
}

export function deleteCall(writer: Writer, key: string, { ifVersion }: Condition): Call<Schemas["Deleted"]> {
  return { ...keyCall("DELETE", key), headers: guard(writer, ifVersion), expect: "watermark" };
}

/** Builds the call for a transaction under one lease. */
export function txnCall({ name, token }: Writer, operations: readonly Operation[]): Call<Schemas["Txn"]> {
  return transaction({ lease: name, token, guard: "held", ops: operations.map(txnOp) });
}

/** Builds the call for a transaction under several leases. Each operation names its lease, but a "check" needs none. */
export function sharedTxnCall(operations: readonly (Operation & { lease?: Writer | undefined })[]): Call<Schemas["Txn"]> {
  const tokens = new Map<string, number>();
  for (const { lease } of operations) {
    if (!lease) continue;
    if ((tokens.get(lease.name) ?? lease.token) !== lease.token) {
      throw new TypeError(`a transaction takes one token for each lease, and got two for ${lease.name}`);
    }
    tokens.set(lease.name, lease.token);
  }
  const ops = operations.map((operation) => ({ ...txnOp(operation), lease: operation.lease?.name }));
  return transaction({ tokens: Object.fromEntries(tokens), guard: "held", ops });
}

function transaction(request: Schemas["TxnRequest"]): Call<Schemas["Txn"]> {
  return { ...post("/v1/txn", request), what: "transaction", expect: isTransaction };
}

/** Reports whether a JSON body is the cluster's answer to a transaction, and not a proxy's (C2). */
function isTransaction(answer: Partial<Schemas["Txn"]>): boolean {
  const complete = typeof answer.version === "number" && !!answer.results?.length;
  // Accept a complete answer, or one that `isOurs`: it has a field that is peculiar to the API, or only these fields.
  return "results" in answer && (complete || isOurs(answer, ["version", "results"]));
}

/** Reports whether a JSON body is a page of keys from the cluster, and not a proxy's answer (C2). */
function isPage(answer: Partial<Schemas["Keys"]>): boolean {
  const hasKey = answer.keys?.[0]?.key !== undefined;
  // Other JSON may have a field "keys", too. So also require a next page, a listed key, or no foreign fields.
  return "keys" in answer && ("next" in answer || hasKey || isOurs(answer, ["keys"]));
}

function txnOp(o: Operation): Schemas["TxnOp"] {
  return {
    op: o.op,
    key: wellFormed(o.key, "an operation's key"),
    if_version: version(o.ifVersion),
    ...(o.op === "put" && { value_base64: bytes(o.value).toString("base64"), content_type: o.contentType, open: o.open }),
  };
}

/**
 * Returns ifVersion, but throws for a function or a symbol. JSON.stringify would omit those, and the write would be
 * unconditional. The cluster refuses all other wrong values.
 */
function version(ifVersion: number | undefined): number | undefined {
  if (["function", "symbol"].includes(typeof ifVersion))
    throw new TypeError(`ifVersion must be a number, not a ${typeof ifVersion}`);
  return ifVersion;
}

function keyCall(method: "GET" | "PUT" | "DELETE", key: string) {
  return { method, path: `/v1/kv/${escape(key, "the key")}`, what: `${method.toLowerCase()} ${key}` };
}

/** Returns the headers of a guarded write: the lease, its token, the guard mode, and any condition on the version. */
function guard({ name, token }: Writer, ifVersion: number | undefined): Record<string, string> {
  return {
    "fencing-token": String(token),
    // The guard mode "held" lets the write through only while the lease is live.
    "fencing-guard": "held",
    "fencing-lease": Buffer.from(name).toString("latin1"), // Node writes one byte for each character of a header
    // Version 0, which means that the key must have no value, is sent as If-None-Match: *.
    ...(ifVersion !== undefined && (ifVersion === 0 ? { "if-none-match": "*" } : { "if-match": `"${ifVersion}"` })),
  };
}

/** Copies a value into a Buffer, so that each retry sends the same bytes even if the caller changes its array. */
function bytes(value: Value): Buffer {
  if (typeof value === "string") return Buffer.from(wellFormed(value, "the value"));
  if (value instanceof Uint8Array) return Buffer.from(value);
  throw new TypeError("a value must be a string or a Uint8Array");
}
