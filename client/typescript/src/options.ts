// Checks the names of options at run time, because a JavaScript program has no compiler to catch a misspelt one.
//
// An unknown option normally gets a warning. But if it looks like a misspelt condition, it is an error (C11). A
// condition is an option that decides whether a write or a job happens, such as `ifVersion` or `perMs`. Ignoring it
// could overwrite a key, or repeat a job.

import type { LeaseOptions } from "./acquire.js";
import type { Hooks } from "./hooks.js";
import type { ListOptions, PutOptions } from "./keys.js";
import type { LeadOptions } from "./lead.js";
import type { Log } from "./log.js";
import type { MirrorOptions } from "./mirror.js";
import type { OnceOptions } from "./once.js";
import type { ClientOptions } from "./settings.js";
import type { WatchOptions } from "./watch.js";

/** The options that a call takes. */
export interface OptionSet {
  names: readonly string[];
  /**
   * The call's conditions. `resembles` recognizes a wrong name for the condition `option`. `advice` replaces the
   * error's default advice, which is to write `option`.
   */
  conditions?: readonly { resembles: (name: string) => boolean; option: string; advice?: string }[];
}

const MAX_WARNINGS = 256;
const warned = new Set<string>();

/**
 * Returns the option names of T. Callers pass each name with the dummy value 0, so that the compiler checks that none
 * is left out.
 */
function namesOf<T>(options: Record<keyof T, 0>): string[] {
  return Object.keys(options);
}

/**
 * Describes the condition `option`. A name resembles it if it is a typo of `option`, or if its letters, in lower case,
 * match one of the patterns.
 */
function like(option: string, ...patterns: RegExp[]) {
  return { option, resembles: (name: string) => isTypo(name, option) || patterns.some((pattern) => pattern.test(plain(name))) };
}

/** The condition ifVersion. Its patterns also match what other key-value stores call their conditions. */
const ifVersion = like(
  "ifVersion",
  /^(if|unless|onlyif|expect|must)/,
  /^(prev|previous|current|old|last|base|match|with|key|mod|required?|at|only|check)?(version|revision|ver|rev)$/,
  /^(pre)?(cond|conditions?)$|^(create|put|set)(only|if)|^(no)?overwrite$/,
  /^(cas|nx|xx|etag|match|absent|create|(not|prev)?exists?|prev(index|value))$/,
);
/** The options that withLease and once have in common. */
const lease = { ttlMs: 0, waitMs: 0, holder: 0, metadata: 0, graceMs: 0, hooks: 0, signal: 0 } as const;
const put = namesOf<PutOptions>({ ifVersion: 0, contentType: 0, open: 0 });

/** The options that each method, or each nested object of options, takes. */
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
  mirror: { names: namesOf<MirrorOptions>({ kind: 0, signal: 0 }) },
  put: { names: [...put, "signal"], conditions: [ifVersion] },
  delete: { names: ["ifVersion", "signal"], conditions: [ifVersion] },
  txn: { names: ["signal"], conditions: [{ ...ifVersion, advice: "give ifVersion to one of its operations" }] },
  operation: { names: ["op", "key", "value", "lease", ...put], conditions: [ifVersion] },
} satisfies Record<string, OptionSet>;

/**
 * Warns of unknown options, and throws a TypeError if a condition would be ignored. `what` names the call, such as
 * "put".
 */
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
    // The known option of which `name` is a typo, or to which it only adds "on", as in onLost for lost.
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

/**
 * Throws if a method got more than `max` arguments. A condition after the options, as in put(key, value, {}, 0), would
 * otherwise be ignored.
 */
export function checkLastArgument(what: string, count: number, max: number): void {
  if (count > max) throw new TypeError(`${what} takes ${max} arguments, not ${count}; ifVersion belongs in one of them`);
}

/**
 * Throws if the unknown option `name` looks like a condition, as `ifVerison` does, or is an object that contains one,
 * as in { options: { ifVersion: 1 } }. A condition that is also given under its correct name is skipped.
 */
function refuseCondition(what: string, name: string, options: Record<string, unknown>, set: OptionSet): void {
  const value = options[name];
  // The keys of `metadata` are the user's labels, so they are never taken for conditions.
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

/** Reports whether a value can be an object of options: an object that is neither iterable nor a promise. */
function hasNamedFields(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !(Symbol.iterator in value) && !("then" in value);
}

function kindOf(value: unknown): string {
  if (value === null) return "null";
  return typeof value === "object" ? "a list, a map or a promise" : `a ${typeof value}`;
}

/** Reduces a name to its letters, in lower case. */
function plain(name: string): string {
  return name.toLowerCase().replace(/[^a-z]/g, "");
}

/** Reports whether two names differ only in case, punctuation, a time unit at the end, or a few mistyped letters. */
function isTypo(name: string, option: string): boolean {
  const withoutUnit = (text: string) => plain(text).replace(/(ms|millis|seconds|secs?)$/, "");
  // How many mistyped letters are allowed: none for an option of up to 4 letters, one up to 8, and otherwise two.
  const slips = Math.min(Math.floor((option.length - 1) / 4), 2);
  return withoutUnit(name) === withoutUnit(option) || differsBy(plain(name), plain(option), slips);
}

/**
 * Reports whether at most `edits` insertions, deletions, replacements and swaps of adjacent letters can turn a into b.
 */
function differsBy(a: string, b: string, edits: number): boolean {
  if (a === "" || b === "") return a.length + b.length <= edits;
  if (a[0] === b[0]) return differsBy(a.slice(1), b.slice(1), edits);
  if (edits === 0) return false;
  if (a[0] === b[1] && a[1] === b[0] && differsBy(a.slice(2), b.slice(2), edits - 1)) return true;
  return (
    differsBy(a.slice(1), b, edits - 1) || differsBy(a, b.slice(1), edits - 1) || differsBy(a.slice(1), b.slice(1), edits - 1)
  );
}
