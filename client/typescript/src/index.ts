// The declarations must compile without Node's types, which TypeScript 7 loads only on request. Loading them from here would
// change the user's globals, such as the result of setTimeout. So what names them is either marked as internal, or unchecked.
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
export type { Job, OnceOptions, OnceResult } from "./once.js";
export type { Run } from "./record.js";
export { type Refusal, refusal } from "./refusal.js";
export type { ClientOptions } from "./settings.js";
export type { WatchOptions } from "./watch.js";
export type { Code, Problem, Schemas, TxnResult, WatchEvent } from "./wire.js";
