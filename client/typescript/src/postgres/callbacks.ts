// Makes pg run each callback within the fences of the code that passed it, on every pool and client of the process. A
// fence is one call of `fenced`, and the async context carries the fences that apply (fence.ts).
//
// Without these hooks, pg runs a callback in the async context of whoever opened the socket, or released the client.
// Suppose that a job reads from one pool, and writes to another in the read's callback. That write would be unfenced,
// or fenced as part of an earlier run.

import type { Client, Emitter, PgPool, Submittable } from "./driver.js";
import { type Fence, fencesInScope, within } from "./fence.js";

/** The fences that apply to some code. It is undefined outside of `fenced`. */
type Context = readonly Fence[] | undefined;
type Method = (this: unknown, ...args: unknown[]) => unknown;

/** The methods of cursors and streams that take a callback. */
const SUBMITTABLE_METHODS = ["read", "close", "write", "end"];

const hookedPrototypes = new WeakSet<object>();
/** The context in which each hooked emitter runs its listeners. */
const eventContexts = new WeakMap<Emitter, Context>();

/** Installs the hooks on pg's pool and client classes, once per class. The arguments are instances or prototypes. */
export function hookCallbacks(pool: object, client: object): void {
  hookClass(client, (prototype) => {
    wrap(prototype, "query", (query, [config, ...rest]) => query(bindQuery(config), ...bindAll(rest)));
    wrap(prototype, "end", (end, args) => end(...bindAll(args)));
  });
  hookClass(pool, (prototype) => {
    // A client's events run in the context of the code that has checked it out, and in none after its release.
    hookCheckouts(prototype as PgPool, emitWithin, (client) => emitWithin(client, undefined));
    wrap(prototype, "end", (end, args) => end(...bindAll(args)));
  });
}

/**
 * Calls `hook` with the base class's prototype: the topmost one in the object's prototype chain that has `query`. It
 * does so only once for each prototype. Hooking a subclass would not be enough, because the program may use the
 * subclass for only some of its pools.
 */
function hookClass(object: object, hook: (prototype: object) => void): void {
  const parent = Object.getPrototypeOf(object) as object | null;
  if (parent && "query" in parent) return hookClass(parent, hook);
  if (hookedPrototypes.has(object)) return;
  hookedPrototypes.add(object);
  hook(object);
}

/**
 * Wraps pool.connect, so that `handOver` is called with the caller's context at each checkout of a client, and
 * `takeBack` at each release. The pool's own code runs outside all fences.
 */
export function hookCheckouts(pool: PgPool, handOver: (client: Client, context: Context) => void, takeBack: (client: Client) => void): void {
  wrap(pool, "connect", (original, args) => {
    const connect = original as PgPool["connect"];
    const [callback] = args as Parameters<PgPool["connect"]>;
    const context = fencesInScope();
    const checkOut = (client: Client) => {
      const { release } = client;
      let released = false;
      handOver(client, context);
      client.release = (error) => {
        if (!released) takeBack(client); // before the release, which may immediately give the client to a waiter
        released = true;
        within(undefined, () => release?.(error));
      };
      return client;
    };
    // within(fences, f) runs f in that context, so `undefined` runs it outside all fences.
    if (!callback) return within(undefined, connect)?.then(checkOut);
    return within(undefined, () =>
      connect((error, client, release) => {
        within(context, () => callback(error, client && checkOut(client), client?.release ?? release));
      }),
    );
  });
}

/** Runs the emitter's listeners in this context from now on. */
export function emitWithin(emitter: Emitter, context: Context): void {
  if (!eventContexts.has(emitter)) {
    wrap(emitter, "emit", (emit, args) => within(eventContexts.get(emitter), () => emit(...args)));
  }
  eventContexts.set(emitter, context);
}

/**
 * Takes the first argument of client.query, and binds its callbacks and events to the caller's context. It returns the
 * argument to pass on to pg.
 */
function bindQuery(config: unknown): unknown {
  if (typeof config !== "object" || config === null) return config;
  const query = config as Partial<Submittable & Emitter>;
  const context = fencesInScope();
  const callback = bind(query.callback, context);
  if (typeof query.submit !== "function") {
    // Don't modify the program's object, because the program may reuse it in another context.
    // Instead, return an object that inherits from it, and overrides only the callback.
    return callback ? Object.create(query, { callback: { value: callback, writable: true } }) : query;
  }

  // This query is a submittable: an object that handles the protocol itself, such as a cursor or a stream.
  if (callback) query.callback = callback;
  // A COPY stream reads the socket directly, bypassing the client's events. So bind the submittable's own events.
  emitWithin(query as Emitter, context);
  for (const name of SUBMITTABLE_METHODS) {
    // Their callbacks run in the context of the method's caller or, if that has none, in the query's.
    wrap(query, name, (method, args) => method(...bindAll(args, fencesInScope() ?? context)));
  }
  return query;
}

function bindAll(args: unknown[], context = fencesInScope()): unknown[] {
  return args.map((argument) => bind(argument, context));
}

/** If the value is a function, returns a wrapper that runs it in the context. Other values are returned unchanged. */
function bind(value: unknown, context: Context): unknown {
  if (typeof value !== "function") return value;
  return function (this: unknown, ...args: unknown[]) {
    return within(context, () => (value as Method).apply(this, args));
  };
}

/**
 * Replaces a method, if the object has it. `replacement` gets the original method, already bound, and the arguments.
 */
function wrap(object: object, name: string, replacement: (original: Method, args: unknown[]) => unknown): void {
  const methods = object as Record<string, Method | undefined>;
  const original = methods[name];
  if (typeof original !== "function") return;
  methods[name] = function (...args) {
    return replacement(original.bind(this), args);
  };
}
