// The retry loop through which every call of the API passes: it picks a node, sends an attempt, judges the answer, and
// fails over to another node (C1 to C4).
//
// An attempt that fails gets a "verdict":
// - "refused": the cluster has decided, and no attempt of the call has changed anything.
// - "rejected": this attempt changed nothing, and a retry would fare no better. Earlier ones may have been applied.
// - "unavailable": this attempt changed nothing, and a retry may succeed.
// - "unknown": this attempt may have been applied.
//
// A request's "purpose" is its kind: "call" (the default), "wait", "release", "renewal", or the background requests
// "check" and "ping". A Gate is a semaphore that limits the concurrent calls of one purpose.

import { randomUUID } from "node:crypto";
import { Causes } from "./causes.js";
import { authorization, REREAD_MS } from "./credentials.js";
import { descriptorLimit, type Purpose } from "./descriptors.js";
import { NetworkDeniedError, OutcomeUnknownError, RefusedError, UnavailableError } from "./errors.js";
import { Gate } from "./gate.js";
import { type Attempt, Hedge } from "./hedge.js";
import { LeaderHints } from "./leader.js";
import { Members } from "./members.js";
import { type Answer, type Message, NetworkError, type Node } from "./node.js";
import type { Outage } from "./outage.js";
import { Pool } from "./pool.js";
import { Scope } from "./scope.js";
import type { Settings } from "./settings.js";
import { Silence } from "./silence.js";
import { backoffMs, now, type Signal, sleep, Stopwatch } from "./time.js";
import { judge, type Verdict } from "./verdict.js";
import { Warmer } from "./warmer.js";
import { type Expect, parse } from "./wire.js";

/** How long a call waits for one node before it tries another. */
export const ATTEMPT_MS = 2000;
/**
 * The most attempts that a call keeps open. It is also the greatest factor by which ATTEMPT_MS is multiplied after
 * timeouts.
 */
export const MAX_STRETCH = 4;
/** How many ordinary calls of a client may be in flight. Releases have a separate limit of the same size. */
const MAX_CALLS = 128;
/** With a low limit on file descriptors, only one call may be in flight for this many descriptors. */
const DESCRIPTORS_PER_CALL = 16;
/**
 * A call that has waited at its gate for its whole patience, and for at least this long, fails without being sent if
 * other calls are failing.
 */
const MIN_TURN_WAIT_MS = 10_000;

/** One call of the API: a request, and the rules for retrying it. T is the type of the answer's JSON body. */
export interface Call<T> extends Message {
  /** Describes the call in errors, such as "put report". */
  what: string;
  /** Tells the cluster's JSON body from one that a proxy or another server has sent. */
  expect: Expect<T>;
  /**
   * The idempotency key. Default: a new one. Reads and renewals pass null: they have none, and their outcome is never
   * reported as unknown.
   */
  key?: string | null;
  /**
   * Each signal aborts the call. They are read before each attempt. Reading a lease's signal checks the lease's
   * deadline, so nothing is sent under a lost lease.
   */
  signals?: (Signal | undefined)[];
  /** How long the call is retried. Default: the client's patience. */
  patienceMs?: number;
  /** The longest backoff between attempts. */
  maxPauseMs?: number;
  /** An upper limit on the timeout of each attempt. */
  maxAttemptMs?: number;
  /**
   * A hedge that the caller owns, so that overdue attempts stay open after the call. Default: one for this call alone.
   */
  hedge?: Hedge;
  /** The recent failures, for a caller that retries with one call after another. Default: those of this call alone. */
  causes?: Causes;
  /** Whether to retry after a proxy's 404, if the client has reached the cluster before. See Cluster.awaitsRoute. */
  awaitsRoute?: boolean;
  /** Is notified of each failed attempt, so that it can log a lasting outage. */
  outage?: Outage | undefined;
  /**
   * Sends an attempt in place of the hedge. It returns undefined if the request is waiting in the queue for a lease,
   * and must be sent again.
   */
  exchange?: (node: Node, message: Message, signal: Signal) => Promise<Answer | undefined>;
}

/** The result of a successful call. */
export interface Reply<T> {
  /** The JSON body of the answer. */
  document: T;
  /** A stopwatch that was started just before the answered attempt was sent. */
  sent: Stopwatch;
  /** The id of the cluster that answered, or undefined if the answer had none. */
  clusterId: string | undefined;
}

type HedgedCall<T> = Call<T> & { hedge: Hedge; causes: Causes };
/**
 * An attempt that did not succeed. Besides the four verdicts above, "queued" means that an acquire is still waiting and
 * must be resent, and "unsent" that no node has read the request. `silent` means that the attempt timed out or was
 * aborted.
 */
type Failure = { verdict: Verdict | "queued" | "unsent"; error: Error; silent?: boolean };

export function post(path: string, document: object): Message {
  return { method: "POST", path, headers: { "content-type": "application/json" }, body: Buffer.from(JSON.stringify(document)) };
}

/** The client's connection to a cluster. It makes calls, with retries and failover. */
export class Cluster {
  readonly pool: Pool;
  /** Opens connections to the spare nodes. */
  readonly warmer: Warmer;
  /** Polls the cluster for its members, and adds them to the pool. */
  readonly members: Members;
  /** Moves the client to the Raft leader when an answer names it. */
  readonly hints: LeaderHints;
  /** The id in the latest answer that had a cluster id and a status below 500. */
  answeredBy: string | undefined;
  /**
   * Limits on concurrent calls, by purpose. Renewals and checks need none because they are few, and waits are limited
   * in seat.ts.
   */
  readonly #gates: Partial<Record<Purpose, Gate>>;
  /** Why the client's latest attempt failed to get a decision from the cluster. It is undefined if it got one. */
  #failing: Error | undefined;

  constructor(readonly settings: Settings) {
    this.pool = new Pool(settings);
    this.warmer = new Warmer(this.pool);
    this.members = new Members(this.pool, settings, this.warmer);
    this.hints = new LeaderHints(this.pool, this.members);
    const size = Math.min(MAX_CALLS, Math.ceil(descriptorLimit() / DESCRIPTORS_PER_CALL));
    this.#gates = { call: new Gate(size), release: new Gate(size) };
  }

  /**
   * Returns the timeout of an attempt, given how many attempts have timed out. It doubles after as many timeouts as
   * there are nodes (at least three), since the network may just be slow.
   */
  attemptMs(timeouts: number): number {
    return ATTEMPT_MS * Math.min(2 ** Math.floor(timeouts / Math.max(3, this.pool.nodes.length)), MAX_STRETCH);
  }

  /** Reports whether the error is a 401 that is worth retrying, because the auth token may be in rotation (C17). */
  awaitsToken(error: unknown): boolean {
    return error instanceof RefusedError && error.status === 401 && this.settings.credentials.rotating(this.settings.patienceMs);
  }

  /**
   * Reports whether the error is a proxy's 404, although the client has reached the cluster before. An ingress answers
   * 404 while it is being reconfigured, so the caller should retry. If the result is true, this also logs a warning.
   */
  awaitsRoute(error: unknown): boolean {
    // `problem` is a node's error document, so a 404 without one is a proxy's. pool.worked means that a node has
    // answered before.
    const foreign = error instanceof RefusedError && error.status === 404 && !error.problem;
    if (!foreign || !this.pool.worked) return false;
    this.settings.log.repeated("lost route", `a proxy has no route to the cluster, and the client keeps trying: ${error.message}`);
    return true;
  }

  /**
   * Makes a call, and returns the cluster's answer. It throws a RefusedError, an UnavailableError, an
   * OutcomeUnknownError, or the reason of an aborted signal.
   */
  async call<T extends object>(call: Call<T>): Promise<Reply<T>> {
    const { key = randomUUID(), signals = [] } = call;
    const headers = { ...call.headers, ...(key && { "idempotency-key": key }) };
    const scope = new Scope(...signals);
    // Poll the members for as long as the call lasts.
    const unfollow = this.members.follow();
    try {
      const { hedge = new Hedge(MAX_STRETCH, scope.signal), causes = new Causes() } = call;
      return await this.#retry({ ...call, key, signals, headers, hedge, causes }, scope.signal);
    } finally {
      scope.abort();
      unfollow();
    }
  }

  /** Makes attempts until one settles the call, the signal aborts, or the patience is used up. */
  async #retry<T extends object>(call: HedgedCall<T>, signal: Signal): Promise<Reply<T>> {
    const { patienceMs = this.settings.patienceMs, maxAttemptMs = Infinity, causes } = call;
    const began = new Stopwatch();
    // `unknown`: an earlier attempt may have been applied. `queued`: an earlier attempt was waiting for a lease.
    let [unknown, queued, failures, timeouts] = [false, false, 0, 0];
    // The failure of the latest attempt that was sent.
    let lastSent: Failure | undefined;
    const giveUp = (cause: unknown, text = causes.text) =>
      unknown
        ? new OutcomeUnknownError(`${call.what}: outcome unknown: ${text}`, { cause })
        : new UnavailableError(`${call.what}: unavailable: ${text}`, { cause });

    for (;;) {
      const result = await this.#attemptInTurn(call, Math.min(this.attemptMs(timeouts), maxAttemptMs), signal);
      if ("document" in result) return result;
      const { verdict, error } = result;
      if (verdict === "refused") throw error;
      // The reason "cancelled" means that the waiter's access was revoked, and the cluster has removed it from the
      // queue. So no earlier attempt can still take effect.
      const problem = error instanceof RefusedError ? error.problem : undefined;
      if (problem && "reason" in problem && problem.reason === "cancelled") unknown = false;
      // A waiter that resends its request can get a 429 because its previous request still counts towards the limit.
      const limited = queued && error instanceof RefusedError && error.status === 429;
      const temporary = limited || this.awaitsToken(error) || (call.awaitsRoute && this.awaitsRoute(error));
      if (verdict === "rejected" && !temporary) throw unknown ? giveUp(error) : error;
      unknown ||= call.key !== null && (verdict === "unknown" || verdict === "queued");
      if (verdict === "queued") {
        [queued, failures] = [true, 0];
        causes.clear();
        call.outage?.end();
        continue;
      }
      if (verdict !== "unsent") lastSent = result;
      if (!signal.aborted) call.outage?.failed(causes);
      if (result.silent) timeouts++;
      // `untried`: this attempt was not sent, and some nodes have not been tried yet. The next one is then tried
      // without a backoff.
      const untried = ++failures < this.pool.nodes.length && verdict === "unsent";
      if (!untried) await sleep(backoffMs(failures, call.maxPauseMs), signal);
      if (signal.aborted) throw unknown ? giveUp(signal.reason, causes.endedBy(signal.reason)) : signal.reason;
      // Give up once the patience is used up. Untried nodes still get their attempt, provided that the outcome is not
      // unknown.
      if (began.elapsedMs >= patienceMs && (!untried || unknown)) {
        // A rejection that was retried in vain, such as a 401, is thrown as it is if nothing can have been applied.
        throw !unknown && lastSent?.verdict === "rejected" ? lastSent.error : giveUp(causes.error);
      }
    }
  }

  /**
   * Makes an attempt once the gate for its purpose admits it, so that a burst of calls doesn't open a connection for
   * each call.
   */
  async #attemptInTurn<T extends object>(call: HedgedCall<T>, limitMs: number, signal: Signal): Promise<Reply<T> | Failure> {
    const { purpose = "call", patienceMs = this.settings.patienceMs } = call;
    // Aborting `turn` frees this attempt's slot in the gate.
    const turn = new Scope(signal);
    try {
      const asked = now();
      await this.#gates[purpose]?.enter(turn.signal);
      const hopeless = now() - asked >= Math.max(patienceMs, MIN_TURN_WAIT_MS);
      if (hopeless && this.#failing) {
        call.causes.note(undefined, this.#failing);
        return { verdict: "unsent", error: this.#failing };
      }
      const result = await this.#attempt(call, limitMs, signal);
      const failed = "error" in result && !["queued", "refused", "rejected"].includes(result.verdict);
      if (!signal.aborted) this.#failing = failed ? result.error : undefined;
      return result;
    } finally {
      turn.abort();
    }
  }

  /** Sends one attempt to the node that the pool picks, and reports to the pool how that node did. */
  async #attempt<T extends object>(call: HedgedCall<T>, limitMs: number, signal: Signal): Promise<Reply<T> | Failure> {
    const { credentials } = this.settings;
    let node: Node | undefined;
    let attempt: Attempt | undefined;
    let silence: Silence | undefined;
    try {
      await credentials.refresh();
      node = await this.pool.pick(signal);
      if (call.signals?.some((s) => s?.aborted)) return { verdict: "unsent", error: new Error("aborted") };
      attempt = { node, sent: new Stopwatch(), token: credentials.token };
      // If a reused connection stays silent, the node may hang, or a NAT may have dropped the client's connections.
      // Silence finds out which: after `suspect`, it pings another node at half of the timeout. A wait is silent
      // anyway, so it passes Infinity, which means no ping; prober.ts checks its node instead.
      silence = new Silence(this, node);
      const onConnected = (reused: boolean) => {
        if (reused) silence?.suspect(call.purpose === "wait" ? Infinity : limitMs);
      };
      const message = { ...call, onConnected, headers: { ...call.headers, ...authorization(attempt.token) } };
      const answered = call.exchange
        ? { ...attempt, answer: await call.exchange(node, message, signal) }
        : await call.hedge.exchange(attempt, message, limitMs);
      const { answer, sent, token } = answered;
      node = answered.node; // the answer may be to an earlier attempt, at another node
      if (!answer) return { verdict: "queued", error: new Error("still waiting") };
      // Record whether the auth token was accepted.
      await credentials.note(token, answer.status);
      const document = answer.status === 200 ? parse<T>(answer.body, call.expect) : undefined;
      const clusterId = answer.headers["fencepost-cluster"]?.toString();
      const result = document ? { document, sent, clusterId } : judge(call.what, node, answer, call.body?.length);
      if ("document" in result) call.causes.clear();
      else call.causes.note(node, result.error);
      if (clusterId && answer.status < 500) this.answeredBy = clusterId;
      // If the cluster has decided the call, keep using this node, and read what its headers say about the members and
      // the leader. Otherwise leave the node; `false` means that it has not timed out.
      if ("document" in result || result.verdict === "refused") {
        this.pool.answered(node);
        call.hedge.unanswered.answered(answered);
        if (call.purpose === "renewal") this.members.noteDigest(answer);
        this.hints.follow(node, answer, call.purpose, this.members.inUse);
      } else {
        this.pool.failed(node, false);
      }
      return result;
    } catch (error) {
      if (!(error instanceof NetworkError || error instanceof NetworkDeniedError)) throw error;
      if (!signal.aborted) call.causes.note(node, error);
      if (error instanceof NetworkDeniedError) return { verdict: "rejected", error };
      // If the caller aborted the attempt, the node is not to blame. But an abort by the caller's timeout counts as the
      // node's failure. Otherwise, short timeouts would keep the client at an unresponsive node forever.
      const cancelled = signal.aborted && (signal.reason as Error | null)?.name !== "TimeoutError";
      // A `local` error, such as a lack of descriptors, is this process's fault.
      if (node && !cancelled && !error.local) this.pool.failed(node, error.silent);
      // After a timeout, close the idle connections that a NAT may have dropped.
      if (error.silent && !cancelled) silence?.closeUnproven();
      if (attempt && error.silent && !cancelled) call.hedge.unanswered.timedOut(attempt);
      await credentials.refresh(REREAD_MS / 10); // the TLS handshake may have failed because the files are outdated
      return { verdict: error.sent ? "unknown" : "unsent", error, silent: error.silent };
    } finally {
      silence?.end();
    }
  }
}
