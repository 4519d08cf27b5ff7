// The adapter for scripts/tests/conformance. docs/reference/clients.md describes its protocol.
import { AsyncResource } from "node:async_hooks";
import { existsSync } from "node:fs";
import { createInterface } from "node:readline";
import { setImmediate, setTimeout } from "node:timers/promises";
import {
  Client,
  type Hooks,
  type Lease,
  LeaseLostError,
  type LeaseOperation,
  type MirrorView,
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
  call?: number;
}

interface Request extends Write {
  id: number;
  call: number;
  endpoints: string;
  patience_ms?: number;
  auth_token?: string;
  auth_token_file?: string;
  tls_ca?: string;
  tls_cert?: string;
  tls_key?: string;
  hooks?: "report" | "throw" | "block";
  name: string;
  ttl_ms: number;
  wait_ms: number;
  holder: string;
  slots?: number;
  take?: number;
  metadata?: Record<string, string>;
  per_ms?: number;
  for: string;
  at_most_once?: boolean;
  fail?: boolean;
  block_until?: string;
  block_ms: number;
  ops: Write[];
  also?: number[];
  prefix: string;
  from: number;
  kind?: "kv" | "lease";
  pause_ms?: number;
}

interface Call {
  controller: AbortController;
  held?: { lease: Lease; finish: (fail?: boolean) => void; work: AsyncResource };
}

const calls = new Map<number, Call>();
let client: Client;

function send(id: number, line: object): void {
  process.stdout.write(`${JSON.stringify({ id, ...line })}\n`); // to a pipe, this is synchronous
}

function valueOf({ text, value_base64 }: Write): Buffer | string {
  return text ?? Buffer.from(value_base64 ?? "", "base64");
}

function viewEvent({ index, current, keys, leases }: MirrorView): object {
  const encoded = [...keys].map(([name, { value, ...rest }]) => [name, { ...rest, value_base64: value.toString("base64") }] as const);
  return { event: "view", index, current, keys: Object.fromEntries(encoded), leases: Object.fromEntries(leases) };
}

function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

function heldBy(id: number): NonNullable<Call["held"]> {
  const held = calls.get(id)?.held;
  if (!held) throw new Error(`call ${id} has no lease`);
  return held;
}

function hooks(mode: Request["hooks"]): Hooks {
  const report = (kind: string, { name, token }: { name: string; token?: number }, fields = {}) => {
    send(0, { event: "hook", kind, name, token, ...fields });
    if (mode === "throw") throw new Error("the hook has failed");
    return mode === "block" ? new Promise(() => {}) : undefined;
  };
  return {
    waiting: (name) => report("waiting", { name }),
    acquired: (lease, waitedMs) => report("acquired", lease, { waited_ms: Math.round(waitedMs) }),
    renewalFailed: (lease, { message }) => report("renewal_failed", lease, { message }),
    lost: (lease, { message }) => report("lost", lease, { message }),
    released: (lease) => report("released", lease),
  };
}

async function run(r: Request, call: Call): Promise<object | void> {
  const { signal } = call.controller;
  const options = { ttlMs: r.ttl_ms, waitMs: r.wait_ms < 0 ? Infinity : r.wait_ms, holder: r.holder, signal };
  const work = (lease: Lease, signal: AbortSignal) =>
    new Promise<void>((resolve, reject) => {
      const finish = (fail?: boolean) => (fail ? reject(new Error("the work failed")) : resolve());
      call.held = { lease, finish, work: new AsyncResource("work") };
      signal.addEventListener("abort", () => reject(signal.reason as Error));
      send(r.id, { event: "held", token: lease.token });
    });

  switch (r.op) {
    case "connect": {
      const tlsFiles = { ca: r.tls_ca, cert: r.tls_cert, key: r.tls_key };
      const credentials = { authToken: r.auth_token, authTokenFile: r.auth_token_file, tlsFiles };
      client = new Client({
        endpoints: r.endpoints,
        patienceMs: r.patience_ms,
        hooks: r.hooks && hooks(r.hooks),
        ...credentials,
      });
      return { abilities: ["hooks", "nested", "busy", "slots", "lease", "list", "several", "lead", "mirror"] };
    }
    case "hold": {
      const hold = () => client.withLease(r.name, { ...options, slots: r.slots, take: r.take, metadata: r.metadata }, work);
      return r.call ? heldBy(r.call).work.runInAsyncScope(hold) : hold();
    }
    case "lead":
      return client.lead(r.name, { ttlMs: r.ttl_ms, holder: r.holder, signal }, work);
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
    case "lease":
      return { holders: (await client.getLease(r.name))?.holders ?? [] };
    case "list": {
      const keys = [];
      for await (const { key } of client.list({ prefix: r.prefix })) keys.push(key);
      return { keys };
    }
    case "busy":
      send(r.id, { event: "blocked" });
      while (r.block_until && !existsSync(r.block_until)) {
        block(r.block_ms);
        await setImmediate();
      }
      return;
    case "watch":
      for await (const event of client.watch({ prefix: r.prefix, from: r.from, signal })) {
        send(r.id, { event: "seen", index: event.index, kind: event.kind, name: event.key ?? event.name });
      }
      return;
    case "mirror":
      for await (const view of client.mirror(r.prefix, { kind: r.kind, signal })) {
        if (r.pause_ms) await setTimeout(r.pause_ms);
        send(r.id, viewEvent(view));
      }
      return;
    default:
      return use(r, heldBy(r.call).lease);
  }
}

async function use(r: Request, lease: Lease): Promise<object | void> {
  switch (r.op) {
    case "check":
      if (r.block_until) send(r.id, { event: "blocked" });
      while (r.block_until && !existsSync(r.block_until)) block(10);
      return lease.check();
    case "put":
      return { version: await lease.put(r.key, valueOf(r), { ifVersion: r.if_version }) };
    case "delete":
      return { deleted: await lease.delete(r.key, { ifVersion: r.if_version }) };
    case "txn": {
      const ops = r.ops.map((o) => ({ op: o.op, key: o.key, value: valueOf(o), ifVersion: o.if_version }) as Operation);
      if (!r.also) return { version: (await lease.txn(ops)).version };
      const underLeases = ops.map((op, i): LeaseOperation => ({ ...op, lease: heldBy(r.ops[i]?.call ?? r.call).lease }));
      return { version: (await client.txn(underLeases)).version };
    }
    default:
      throw new Error(`unknown op ${r.op}`);
  }
}

function outcomeOf(error: unknown, { controller }: Call): object {
  if (error === controller.signal.reason) return { outcome: "cancelled" };
  if (error instanceof RefusedError) return { outcome: "refused", code: error.code };
  if (error instanceof TypeError && "code" in error && error.code === "invalid_request")
    return { outcome: "refused", code: error.code };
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
