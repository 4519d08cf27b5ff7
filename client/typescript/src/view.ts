// A mirror's views, and the copy of a prefix from which they are made.

import { parse, type Schemas } from "./wire.js";

/** What was under a prefix at one moment. It never changes. Its maps have no particular order. */
export interface MirrorView {
  /** The keys, by their full names. */
  readonly keys: ReadonlyMap<string, MirroredKey>;
  /** The holders of each lease, in the order of their tokens. A lease that nobody holds is left out. */
  readonly leases: ReadonlyMap<string, readonly MirroredHolder[]>;
  /** The index at which the cluster had this state. */
  readonly index: number;
  /** It is false while the mirror is not connected. The view is then the last one that was known. */
  readonly current: boolean;
}

export interface MirroredKey {
  /** @ts-ignore Each read returns a new copy. It is `any` in a project that doesn't load Node's types. */
  readonly value: Buffer;
  readonly content_type: string;
  readonly version: number;
}

export interface MirroredHolder {
  /** The holder's label. */
  readonly holder: string;
  readonly token: number;
  readonly metadata: Readonly<Record<string, string>>;
}

/** One part of a step, with its keys and holders in the form in which views share them. */
export interface Changes {
  /** The cluster's id, if the copy must be emptied first. */
  resetTo: string | undefined;
  keys: [name: string, MirroredKey][];
  holders: [lease: string, MirroredHolder][];
  deleted: string[];
  ended: [lease: string, token: number][];
}

/** Decodes the data of an event "changes". It throws if that is malformed, so that Copy.apply can't fail halfway. */
export function decodeChanges(data = ""): Changes {
  const document = parse<Schemas["Changes"]>(data, (parsed) => typeof parsed === "object");
  if (!document) throw new Error("the stream is not fencepost's");
  const { reset, cluster_id = "", keys, holders, deleted, ended } = document;
  return {
    resetTo: reset ? cluster_id : undefined,
    keys: (keys ?? []).map((key) => [key.key, frozenKey(key)]),
    holders: (holders ?? []).map((holder) => [holder.lease, frozenHolder(holder)]),
    deleted: [...(deleted ?? [])],
    ended: (ended ?? []).map(({ lease, token }) => [lease, token]),
  };
}

function frozenKey({ value_base64, content_type, version }: Schemas["MirroredKey"]): MirroredKey {
  return Object.freeze({
    // A Buffer can't be frozen, and views share their keys. So each read gets a Buffer of its own.
    get value() {
      return Buffer.from(value_base64, "base64");
    },
    content_type,
    version,
  });
}

function frozenHolder({ holder, token, metadata }: Schemas["MirroredHolder"]): MirroredHolder {
  return Object.freeze({ holder, token, metadata: Object.freeze(metadata ?? {}) });
}

/** The keys and holders under a prefix, from one reset to the next. */
export class Copy {
  /** The index of the last step that was applied. */
  index = 0;
  readonly #keys = new Map<string, MirroredKey>();
  /** Views share these arrays, so a change replaces an array. */
  readonly #leases = new Map<string, readonly MirroredHolder[]>();

  constructor(readonly clusterId: string) {}

  apply({ keys, holders, deleted, ended }: Changes): void {
    for (const [name, key] of keys) this.#keys.set(name, key);
    for (const name of deleted) this.#keys.delete(name);

    // The holders of each lease that changes, by token. So a lease with many new holders is sorted only once.
    const changed = new Map<string, Map<number, MirroredHolder>>();
    const holdersOf = (lease: string) => {
      const byToken = changed.get(lease) ?? new Map(this.#leases.get(lease)?.map((holder) => [holder.token, holder]));
      changed.set(lease, byToken);
      return byToken;
    };
    for (const [lease, holder] of holders) holdersOf(lease).set(holder.token, holder);
    for (const [lease, token] of ended) holdersOf(lease).delete(token);
    for (const [lease, byToken] of changed) {
      if (byToken.size === 0) this.#leases.delete(lease);
      else this.#leases.set(lease, Object.freeze([...byToken.values()].sort((a, b) => a.token - b.token)));
    }
  }

  /** Returns a view with maps of its own, which later changes don't reach. */
  view(current: boolean): MirrorView {
    return Object.freeze({ keys: new Map(this.#keys), leases: new Map(this.#leases), index: this.index, current });
  }
}
