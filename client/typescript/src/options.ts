// Checks the names of options, which nothing else does for a JavaScript program.
// A condition that would be ignored is an error. Any other unknown option gets a warning.
import type { LeaseOptions } from "./acquire.js";
import type { Hooks } from "./hooks.js";
import type { ListOptions, PutOptions } from "./keys.js";
import type { LeadOptions } from "./lead.js";
import type { Log } from "./log.js";
import type { OnceOptions } from "./once.js";
import type { ClientOptions } from "./settings.js";
import type { WatchOptions } from "./watch.js";

/** The options that a call takes. */
export interface OptionSet {
  names: readonly string[];
  /** The conditions that must not be ignored: how to recognize a wrong name, and what to write instead. */
  conditions?: readonly { resembles: (name: string) => boolean; option: string; advice?: string }[];
}

const MAX_WARNINGS = 256;
const warned = new Set<string>();

/** The compiler checks that no option is left out. */
function namesOf<T>(options: Record<keyof T, 0>): string[] {
  return Object.keys(options);
}

function like(option: string, ...patterns: RegExp[]) {
  return { option, resembles: (name: string) => isTypo(name, option) || patterns.some((pattern) => pattern.test(plain(name))) };
}

/** It knows the names that other stores use, too. */
const ifVersion = like(
  "ifVersion",
  /^(if|unless|onlyif|expect|must)/,
  /^(prev|previous|current|old|last|base|match|with|key|mod|required?|at|only|check)?(version|revision|ver|rev)$/,
  /^(pre)?(cond|conditions?)$|^(create|put|set)(only|if)|^(no)?overwrite$/,
  /^(cas|nx|xx|etag|match|absent|create|(not|prev)?exists?|prev(index|value))$/,
);
const lease = { ttlMs: 0, waitMs: 0, holder: 0, metadata: 0, graceMs: 0, hooks: 0, signal: 0 } as const;
const put = namesOf<PutOptions>({ ifVersion: 0, contentType: 0, open: 0 });

export const OPTIONS = {
  client: {
    names: namesOf<ClientOptions>({
      endpoints: 0,
      authToken: 0,
      authTokenFile: 0,
      tls: 0,
      tlsFiles: 0,
      patienceMs: 0,
      hooks: 0,
      logger: 0,
    }),
  },
  tlsFiles: { names: ["ca", "cert", "key"] },
  hooks: { names: namesOf<Hooks>({ waiting: 0, acquired: 0, renewalFailed: 0, lost: 0, released: 0 }) },
  withLease: { names: namesOf<LeaseOptions>({ ...lease, slots: 0, take: 0 }) },
  lead: { names: namesOf<LeadOptions>({ ttlMs: 0, holder: 0, metadata: 0, graceMs: 0, hooks: 0, signal: 0, slots: 0, take: 0 }) },
  once: {
    names: namesOf<OnceOptions>({ ...lease, perMs: 0, zone: 0, for: 0, atMostOnce: 0, onceName: 0 }),
    conditions: [
      like("perMs", /^(onceper|per|period|every)(ms|s|seconds)?$/),
      like("atMostOnce", /^atmost|^maxonce$/),
      like("for", /^(oncefor|forvalue|value)$/),
      like("onceName"),
      like("zone", /^(tz|timezone|oncezone)$/),
      { ...like("ifVersion", /^if/), advice: "give ifVersion to a write inside the job" },
    ],
  },
  read: { names: ["signal"] },
  list: { names: namesOf<ListOptions>({ prefix: 0, after: 0, values: 0, signal: 0 }) },
  watch: { names: namesOf<WatchOptions>({ prefix: 0, kinds: 0, from: 0, renewals: 0, signal: 0 }) },
  put: { names: [...put, "signal"], conditions: [ifVersion] },
  delete: { names: ["ifVersion", "signal"], conditions: [ifVersion] },
  txn: { names: ["signal"], conditions: [{ ...ifVersion, advice: "give ifVersion to one of its operations" }] },
  operation: { names: ["op", "key", "value", "lease", ...put], conditions: [ifVersion] },
} satisfies Record<string, OptionSet>;

/** `what` names the call, such as "put". It throws a TypeError if a condition would be ignored. */
export function checkOptions(what: string, options: unknown, set: OptionSet, log: Log): void {
  if (options === undefined) return;
  if (!hasNamedFields(options)) {
    const advice = set.conditions?.[0]?.advice ?? `write { ${set.conditions?.[0]?.option ?? set.names[0]}: ... }`;
    if (set.conditions) throw new TypeError(`${what}: the options must be an object, not ${kindOf(options)}; ${advice}`);
    warnOnce(log, `${what} ignores ${kindOf(options)} in place of its options`, advice);
    return;
  }
  for (const name in options) {
    if (set.names.includes(name)) continue;
    refuseCondition(what, name, options, set);
    const meant = set.names.find((known) => isTypo(name, known) || plain(name).replace(/^on/, "") === plain(known));
    const advice = meant ? `did you mean ${meant}?` : `it takes ${set.names.join(", ")}`;
    warnOnce(log, `${what} ignores the unknown option ${JSON.stringify(name)}`, advice);
  }
}

export function checkHooks(hooks: Hooks | undefined, log: Log): void {
  if (!hooks) return;
  checkOptions("hooks", hooks, OPTIONS.hooks, log);
  for (const name of OPTIONS.hooks.names as (keyof Hooks)[]) {
    if (hooks[name] && typeof hooks[name] !== "function") throw new TypeError(`the hook ${name} must be a function`);
  }
}

/** A condition after the options would be ignored, as in put(key, value, {}, 0). */
export function checkLastArgument(what: string, count: number, max: number): void {
  if (count > max) throw new TypeError(`${what} takes ${max} arguments, not ${count}; ifVersion belongs in one of them`);
}

/** Throws if an unknown option looks like a condition, or contains one, unless that condition is also given rightly. */
function refuseCondition(what: string, name: string, options: Record<string, unknown>, set: OptionSet): void {
  const value = options[name];
  const nested = hasNamedFields(value) && name !== "metadata" ? Object.keys(value) : [];
  for (const { resembles, option, advice = `write ${option}` } of set.conditions ?? []) {
    if (set.names.includes(option) && options[option] !== undefined) continue;
    const inner = nested.find((key) => /^if/i.test(key) && resembles(key));
    if (resembles(name) || inner) {
      const path = resembles(name) ? name : `${name}.${inner}`;
      throw new TypeError(`${what} has no option ${JSON.stringify(path)}, and would ignore that condition; ${advice}`);
    }
  }
}

function warnOnce(log: Log, message: string, advice: string): void {
  if (warned.has(message) || warned.size >= MAX_WARNINGS) return;
  warned.add(message);
  log.notice(message, advice);
}

function hasNamedFields(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !(Symbol.iterator in value) && !("then" in value);
}

function kindOf(value: unknown): string {
  if (value === null) return "null";
  return typeof value === "object" ? "a list, a map or a promise" : `a ${typeof value}`;
}

function plain(name: string): string {
  return name.toLowerCase().replace(/[^a-z]/g, "");
}

/** Whether two names differ only in their spelling, their unit, or a slip of the fingers. */
function isTypo(name: string, option: string): boolean {
  const withoutUnit = (text: string) => plain(text).replace(/(ms|millis|seconds|secs?)$/, "");
  const slips = Math.min(Math.floor((option.length - 1) / 4), 2);
  return withoutUnit(name) === withoutUnit(option) || differsBy(plain(name), plain(option), slips);
}

/** Whether so many insertions, deletions, replacements and swaps of letters can turn one text into the other. */
function differsBy(a: string, b: string, edits: number): boolean {
  if (a === "" || b === "") return a.length + b.length <= edits;
  if (a[0] === b[0]) return differsBy(a.slice(1), b.slice(1), edits);
  if (edits === 0) return false;
  if (a[0] === b[1] && a[1] === b[0] && differsBy(a.slice(2), b.slice(2), edits - 1)) return true;
  return (
    differsBy(a.slice(1), b, edits - 1) || differsBy(a, b.slice(1), edits - 1) || differsBy(a.slice(1), b.slice(1), edits - 1)
  );
}
