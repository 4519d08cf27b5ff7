import { type Call, type Cluster, post } from "./cluster.js";
import { refusedAs } from "./errors.js";
import { escape, isOurs, type Schemas, wellFormed } from "./wire.js";

/** Bytes, or text that is stored as UTF-8. */
export type Value = Uint8Array | string;

export interface Condition {
  /** The key must have this version. 0: it must have no value. */
  ifVersion?: number | undefined;
}

export interface PutOptions extends Condition {
  /** Stored with the value. */
  contentType?: string | undefined;
  /** If this creates the key, it belongs to no lease. */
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
  /** Only keys whose name begins so. */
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

type Writer = Pick<Schemas["Acquired"], "name" | "token">;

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
    if (prefix) query.set("prefix", wellFormed(prefix));
    if (after) query.set("after", wellFormed(after));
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

export function txnCall({ name, token }: Writer, operations: readonly Operation[]): Call<Schemas["Txn"]> {
  return transaction({ lease: name, token, guard: "held", ops: operations.map(txnOp) });
}

/** A transaction in which each operation names its lease. Only a check needs none. */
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

function isTransaction(answer: Partial<Schemas["Txn"]>): boolean {
  const complete = typeof answer.version === "number" && !!answer.results?.length;
  return "results" in answer && (complete || isOurs(answer, ["version", "results"]));
}

function isPage(answer: Partial<Schemas["Keys"]>): boolean {
  const hasKey = answer.keys?.[0]?.key !== undefined;
  return "keys" in answer && ("next" in answer || hasKey || isOurs(answer, ["keys"]));
}

function txnOp(o: Operation): Schemas["TxnOp"] {
  return {
    op: o.op,
    key: wellFormed(o.key),
    if_version: version(o.ifVersion),
    ...(o.op === "put" && { value_base64: bytes(o.value).toString("base64"), content_type: o.contentType, open: o.open }),
  };
}

/** JSON would leave these out, and the write would have no condition. The cluster refuses other wrong values. */
function version(ifVersion: number | undefined): number | undefined {
  if (["function", "symbol"].includes(typeof ifVersion))
    throw new TypeError(`ifVersion must be a number, not a ${typeof ifVersion}`);
  return ifVersion;
}

function keyCall(method: "GET" | "PUT" | "DELETE", key: string) {
  return { method, path: `/v1/kv/${escape(key)}`, what: `${method.toLowerCase()} ${key}` };
}

function guard({ name, token }: Writer, ifVersion: number | undefined): Record<string, string> {
  return {
    "fencing-token": String(token),
    "fencing-guard": "held",
    "fencing-lease": Buffer.from(name).toString("latin1"), // Node writes one byte for each character of a header
    ...(ifVersion !== undefined && (ifVersion === 0 ? { "if-none-match": "*" } : { "if-match": `"${ifVersion}"` })),
  };
}

/** A copy, so that each retry sends the same. */
function bytes(value: Value): Buffer {
  if (typeof value === "string") return Buffer.from(wellFormed(value));
  if (value instanceof Uint8Array) return Buffer.from(value);
  throw new TypeError("a value must be a string or a Uint8Array");
}
