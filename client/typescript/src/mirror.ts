// Implements Client.mirror (C27). The streams are read in the background, so a slow loop never slows the node.

import type { Cluster } from "./cluster.js";
import { Replica } from "./replica.js";
import { Scope } from "./scope.js";
import { type Route, subscribe } from "./subscription.js";
import type { MirrorView } from "./view.js";
import { wellFormed } from "./wire.js";

export interface MirrorOptions {
  /** Mirrors only the keys ("kv"), or only the leases. Default: both. */
  kind?: "kv" | "lease" | undefined;
  signal?: AbortSignal | undefined;
}

// A stream that is silent for this long is taken as broken. A healthy one has a heartbeat every 3 seconds.
const SILENCE_MS = 7000;

export async function* mirror(cluster: Cluster, prefix: string, options: MirrorOptions): AsyncGenerator<MirrorView, void> {
  const query = new URLSearchParams({ prefix: wellFormed(prefix, "prefix") });
  if (options.kind !== undefined) query.set("kind", options.kind);
  const path = `/v1/mirror?${query.toString()}`;
  const route: Route = { what: "mirror", path, patienceMs: Infinity, silenceMs: SILENCE_MS, signOfLife: "byte" };

  let wake = () => {};
  let end: { error: unknown } | undefined;
  const replica = new Replica(cluster.pool, () => wake());
  const scope = new Scope(options.signal);
  // A replica yields nothing, so this one call of `next` reads all streams. It can only end by throwing.
  const reading = subscribe(cluster, route, replica, scope.signal)
    .next()
    .catch((error: unknown) => {
      end = { error };
      wake();
    });
  try {
    for (;;) {
      scope.signal.throwIfAborted();
      const view = replica.takeView();
      if (view) yield view;
      else if (end) throw end.error;
      else await new Promise<void>((resolve) => (wake = resolve));
    }
  } finally {
    scope.abort();
    await reading;
  }
}
