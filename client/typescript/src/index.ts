// The TypeScript client of fencepost. This file lists what the package exports. The PostgreSQL adapter (pg.ts) and the
// test fixture (testing.ts) have entry points of their own.
//
// Words used throughout the sources, besides those of docs/reference/glossary.md:
// - The "work" is the user's function that runs under a lease. A "waiter" is an acquire that waits for its lease.
// - A "call" is one request to the API with all its attempts. Cluster (cluster.ts) retries it and fails over.
// - An Endpoint is a URL of the API. A Node is one IP address of an endpoint. The Pool chooses the node for an attempt.
// - To "hedge" is to start the next attempt while an overdue one is still open (hedge.ts).
// - A Keeper holds the state of one granted lease. The Renewer renews all leases of a client.
// - A lease is "lost" when the client can no longer count on it: the cluster or the SQL guard has refused its token, or
//   the client's own deadline for it has passed (term.ts).
// - A Scope is a cheap AbortController that also aborts with its parent signals (scope.ts).
// - A "spare" is a node that is not in use, but to which the client connects ahead of a failover (warmer.ts).
// - A "gateway" is a proxy or load balancer in front of the nodes.
// C1 to C27 are the rules in docs/reference/clients.md, and P1 to P17 the promises in docs/reference/promises.md.
//
// The published type declarations must compile without Node's types, which TypeScript 7 loads only on request. Loading
// them from here would change the user's global types, such as the result of setTimeout. So a declaration that names
// one of Node's types is either marked as internal, which strips it, or exempted from type checking.

export type { LeaseOptions } from "./acquire.js";
export { Client, lead, withLease } from "./client.js";
export {
  FencepostError,
  GuardSetupError,
  LeaseLostError,
  NotRecordedError,
  OutcomeUnknownError,
  RefusedError,
  StaleTokenError,
  UnavailableError,
} from "./errors.js";
export type { Hooks } from "./hooks.js";
export type { Condition, Entry, KeyInfo, ListOptions, Operation, PutOptions, Value } from "./keys.js";
export type { LeadOptions } from "./lead.js";
export type { Abortable, Lease, LeaseInfo, LeaseOperation, Work } from "./lease.js";
export type { Logger } from "./log.js";
export type { MirrorOptions } from "./mirror.js";
export type { Job, OnceOptions, OnceResult } from "./once.js";
export type { Run } from "./record.js";
export { type Refusal, refusal } from "./refusal.js";
export type { ClientOptions } from "./settings.js";
export type { MirroredHolder, MirroredKey, MirrorView } from "./view.js";
export type { WatchOptions } from "./watch.js";
export type { Code, Problem, Schemas, TxnResult, WatchEvent } from "./wire.js";
