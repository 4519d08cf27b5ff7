// The adapter for scripts/tests/conformance. docs/reference/clients.md describes its protocol.
import { existsSync } from "node:fs";
import { createInterface } from "node:readline";
import {
  Client,
  type Lease,
  LeaseLostError,
  type Operation,
  OutcomeUnknownError,
  RefusedError,
  UnavailableError,
} from "../src/index.js";

interface Write {
  op: string;
  key: string;
  value_base64?: string;
  text?: string;
  if_version?: number;
}

interface Request extends Write {
  id: number;
  call: number;
  endpoints: string;
  patience_ms: number;
  auth_token?: string;
  auth_token_file?: string;
  tls_ca?: string;
  tls_cert?: string;
  tls_key?: string;
  name: string;
  ttl_ms: number;
  wait_ms: number;
  holder: string;
  per_ms?: number;
  for: string;
  at_most_once?: boolean;
  fail?: boolean;
  block_until?: string;
  ops: Write[];
  prefix: string;
  from: number;
}

interface Call {
  controller: AbortController;
  held?: { lease: Lease; finish: (fail?: boolean) => void };
}

const calls = new Map<number, Call>();
let client: Client;

function send(id: number, line: object): void {
  process.stdout.write(`${JSON.stringify({ id, ...line })}\n`); // to a pipe, this is synchronous
}

function valueOf({ text, value_base64 }: Write): Buffer | string {
  return text ?? Buffer.from(value_base64 ?? "", "base64");
}

async function run(r: Request, call: Call): Promise<object | void> {
  const { signal } = call.controller;
  const options = { ttlMs: r.ttl_ms, waitMs: r.wait_ms < 0 ? Infinity : r.wait_ms, holder: r.holder, signal };
  const work = (lease: Lease, signal: AbortSignal) =>
    new Promise<void>((resolve, reject) => {
      call.held = { lease, finish: (fail) => (fail ? reject(new Error("the work failed")) : resolve()) };
      signal.addEventListener("abort", () => reject(signal.reason as Error));
      send(r.id, { event: "held", token: lease.token });
    });

  switch (r.op) {
    case "connect": {
      const tlsFiles = { ca: r.tls_ca, cert: r.tls_cert, key: r.tls_key };
      const credentials = { authToken: r.auth_token, authTokenFile: r.auth_token_file, tlsFiles };
      client = new Client({ endpoints: r.endpoints, patienceMs: r.patience_ms, ...credentials });
      return;
    }
    case "hold":
      return client.withLease(r.name, options, work);
    case "once": {
      const when = r.per_ms ? { perMs: r.per_ms } : { for: r.for };
      return { ran: (await client.once(r.name, { ...options, ...when, atMostOnce: r.at_most_once }, work)).ran };
    }
    case "finish":
      return calls.get(r.call)?.held?.finish(r.fail);
    case "cancel":
      return calls.get(r.call)?.controller.abort();
    case "get": {
      const entry = await client.get(r.key);
      return { found: !!entry, value_base64: entry?.value.toString("base64"), version: entry?.version };
    }
    case "watch":
      for await (const event of client.watch({ prefix: r.prefix, from: r.from, signal })) {
        send(r.id, { event: "seen", index: event.index, kind: event.kind, name: event.key ?? event.name });
      }
      return;
    default:
      return use(r, calls.get(r.call)?.held?.lease);
  }
}

async function use(r: Request, lease: Lease | undefined): Promise<object | void> {
  if (!lease) throw new Error(`call ${r.call} has no lease`);
  switch (r.op) {
    case "check":
      if (r.block_until) send(r.id, { event: "blocked" });
      while (r.block_until && !existsSync(r.block_until)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
      return lease.check();
    case "put":
      return { version: await lease.put(r.key, valueOf(r), { ifVersion: r.if_version }) };
    case "delete":
      return { deleted: await lease.delete(r.key, { ifVersion: r.if_version }) };
    case "txn":
      return {
        version: (
          await lease.txn(r.ops.map((o) => ({ op: o.op, key: o.key, value: valueOf(o), ifVersion: o.if_version }) as Operation))
        ).version,
      };
    default:
      throw new Error(`unknown op ${r.op}`);
  }
}

function outcomeOf(error: unknown, { controller }: Call): object {
  if (error === controller.signal.reason) return { outcome: "cancelled" };
  if (error instanceof RefusedError) return { outcome: "refused", code: error.code };
  if (error instanceof TypeError && "code" in error && error.code === "invalid_request") return { outcome: "refused", code: error.code };
  if (error instanceof UnavailableError) return { outcome: "unavailable" };
  if (error instanceof OutcomeUnknownError) return { outcome: "unknown" };
  return { outcome: error instanceof LeaseLostError ? "lost" : "failed" };
}

createInterface({ input: process.stdin })
  .on("line", (line) => {
    const request = JSON.parse(line) as Request;
    const call = { controller: new AbortController() };
    calls.set(request.id, call);
    run(request, call).then(
      (result) => send(request.id, { ...result, outcome: "ok" }),
      (error: unknown) => send(request.id, { ...outcomeOf(error, call), message: String(error) }),
    );
  })
  .on("close", () => process.exit());
