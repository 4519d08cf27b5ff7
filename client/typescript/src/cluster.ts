import { randomUUID } from "node:crypto";
import { authorization, REREAD_MS } from "./credentials.js";
import { descriptorLimit, type Purpose } from "./descriptors.js";
import { describe, OutcomeUnknownError, RefusedError, UnavailableError } from "./errors.js";
import { Gate } from "./gate.js";
import { Hedge } from "./hedge.js";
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

/** How long a call waits for one node before it asks another. */
export const ATTEMPT_MS = 2000;
/** How many attempts of a call are open at most. One that is not hedged gets up to so many times ATTEMPT_MS. */
export const MAX_STRETCH = 4;
/** How many calls of a client are under way at once, and how many releases beside them. */
const MAX_CALLS = 128;
const DESCRIPTORS_PER_CALL = 16;
/** A call that has waited this long for its turn, while others failed, may give up without an attempt. */
const MIN_TURN_WAIT_MS = 10_000;

/** One call of the API, which is sent as often as it takes. */
export interface Call<T> extends Message {
  /** For errors, such as "put report". */
  what: string;
  /** What tells the answer from a proxy's. */
  expect: Expect<T>;
  /** The Idempotency-Key. Default: a new one. A read or renewal has none, and its outcome is never unknown. */
  key?: string | null;
  /** They are read before each attempt, so a lease's signal reads the clock then. */
  signals?: (Signal | undefined)[];
  patienceMs?: number;
  maxPauseMs?: number;
  maxAttemptMs?: number;
  /** The caller's, in which attempts stay open beyond the call. */
  hedge?: Hedge;
  /** Whether it sits out the 404 of a proxy that has worked. */
  awaitsRoute?: boolean;
  /** Is told of each failed attempt. */
  outage?: Outage | undefined;
  /** Replaces the hedge. The result is undefined if the request waits in a queue, and has to be sent again. */
  exchange?: (node: Node, message: Message, signal: Signal) => Promise<Answer | undefined>;
}

export interface Reply<T> {
  document: T;
  /** Started before the attempt that was answered. */
  sent: Stopwatch;
  /** The id of the cluster that has answered, if it was told. */
  clusterId: string | undefined;
}

type HedgedCall<T> = Call<T> & { hedge: Hedge };
type Failure = { verdict: Verdict | "queued" | "unsent"; error: Error; silent?: boolean };

export function post(path: string, document: object): Message {
  return { method: "POST", path, headers: { "content-type": "application/json" }, body: Buffer.from(JSON.stringify(document)) };
}

/** How much a failure says about its cause. An answer says more than a failed handshake, and that more than a node that is down. */
function weight({ verdict, error }: Failure): number {
  if (verdict !== "unsent") return 2;
  return /ECONNREFUSED|E(HOST|NET)UNREACH|no answer within/.test(error.message) ? 0 : 1;
}

/** Makes calls, with retries and failover. */
export class Cluster {
  readonly pool: Pool;
  readonly warmer: Warmer;
  readonly members: Members;
  readonly hints: LeaderHints;
  /** The id of the cluster that last decided a call, if it was told. */
  answeredBy: string | undefined;
  /** Renewals and checks are few, and waits have their seats. */
  readonly #gates: Partial<Record<Purpose, Gate>>;
  /** Why the client's latest attempt got no answer from the cluster. */
  #failing: Error | undefined;

  constructor(readonly settings: Settings) {
    this.pool = new Pool(settings);
    this.warmer = new Warmer(this.pool);
    this.members = new Members(this.pool, settings, this.warmer);
    this.hints = new LeaderHints(this.pool, this.members);
    const size = Math.min(MAX_CALLS, Math.ceil(descriptorLimit() / DESCRIPTORS_PER_CALL));
    this.#gates = { call: new Gate(size), release: new Gate(size) };
  }

  /** The limit of an attempt. It doubles once each node has been silent, since the network may just be slow. */
  attemptMs(timeouts: number): number {
    return ATTEMPT_MS * Math.min(2 ** Math.floor(timeouts / Math.max(3, this.pool.nodes.length)), MAX_STRETCH);
  }

  /** Whether an attempt got a 401 that a new token may yet cure. */
  awaitsToken(error: unknown): boolean {
    return error instanceof RefusedError && error.status === 401 && this.settings.credentials.rotating(this.settings.patienceMs);
  }

  /**
   * Whether an attempt got a proxy's 404, although the client has reached the cluster before. An ingress answers so
   * while it is being reconfigured. If so, it logs that the caller keeps trying.
   */
  awaitsRoute(error: unknown): boolean {
    const foreign = error instanceof RefusedError && error.status === 404 && !error.problem;
    if (!foreign || !this.pool.worked) return false;
    this.settings.log.repeated("lost route", `a proxy has no route to the cluster, and the client keeps trying: ${error.message}`);
    return true;
  }

  async call<T extends object>(call: Call<T>): Promise<Reply<T>> {
    const { key = randomUUID(), signals = [] } = call;
    const headers = { ...call.headers, ...(key && { "idempotency-key": key }) };
    const scope = new Scope(...signals);
    const unfollow = this.members.follow();
    try {
      const { hedge = new Hedge(MAX_STRETCH, scope.signal) } = call;
      return await this.#retry({ ...call, key, signals, headers, hedge }, scope.signal);
    } finally {
      scope.abort();
      unfollow();
    }
  }

  async #retry<T extends object>(call: HedgedCall<T>, signal: Signal): Promise<Reply<T>> {
    const { patienceMs = this.settings.patienceMs, maxAttemptMs = Infinity } = call;
    const began = new Stopwatch();
    let [unknown, queued, failures, timeouts] = [false, false, 0, 0];
    let last: Failure | undefined;
    const giveUp = (cause: unknown) =>
      unknown
        ? new OutcomeUnknownError(`${call.what}: outcome unknown: ${describe(cause)}`, { cause })
        : new UnavailableError(`${call.what}: unavailable: ${describe(cause)}`, { cause });

    for (;;) {
      const result = await this.#attemptInTurn(call, Math.min(this.attemptMs(timeouts), maxAttemptMs), signal);
      if ("document" in result) return result;
      const { verdict, error } = result;
      if (verdict === "refused") throw error;
      // A revoked waiter was taken out of its queue, which settles all earlier attempts.
      const problem = error instanceof RefusedError ? error.problem : undefined;
      if (problem && "reason" in problem && problem.reason === "cancelled") unknown = false;
      // A waiter that has a place can meet a limit because its last request still counts.
      const limited = queued && error instanceof RefusedError && error.status === 429;
      const temporary = limited || this.awaitsToken(error) || (call.awaitsRoute && this.awaitsRoute(error));
      if (verdict === "rejected" && !temporary) throw unknown ? giveUp(error) : error;
      unknown ||= call.key !== null && (verdict === "unknown" || verdict === "queued");
      if (verdict === "queued") {
        [queued, failures] = [true, 0];
        call.outage?.end();
        continue;
      }
      if (!last || weight(result) >= weight(last)) last = result;
      if (!signal.aborted) call.outage?.failed(error);
      if (result.silent) timeouts++;
      const untried = ++failures < this.pool.nodes.length && verdict === "unsent";
      if (!untried) await sleep(backoffMs(failures, call.maxPauseMs), signal);
      if (signal.aborted) throw unknown ? giveUp(signal.reason) : signal.reason;
      if (began.elapsedMs >= patienceMs && (!untried || unknown)) {
        throw !unknown && last.verdict === "rejected" ? last.error : giveUp(last.error);
      }
    }
  }

  /** Waits until fewer calls are under way, so that a burst of them doesn't open a connection each. */
  async #attemptInTurn<T extends object>(call: HedgedCall<T>, limitMs: number, signal: Signal): Promise<Reply<T> | Failure> {
    const { purpose = "call", patienceMs = this.settings.patienceMs } = call;
    const turn = new Scope(signal);
    try {
      const asked = now();
      await this.#gates[purpose]?.enter(turn.signal);
      const hopeless = now() - asked >= Math.max(patienceMs, MIN_TURN_WAIT_MS);
      if (hopeless && this.#failing) return { verdict: "unsent", error: this.#failing };
      const result = await this.#attempt(call, limitMs, signal);
      const failed = "error" in result && !["queued", "refused", "rejected"].includes(result.verdict);
      if (!signal.aborted) this.#failing = failed ? result.error : undefined;
      return result;
    } finally {
      turn.abort();
    }
  }

  async #attempt<T extends object>(call: HedgedCall<T>, limitMs: number, signal: Signal): Promise<Reply<T> | Failure> {
    const { credentials } = this.settings;
    let node: Node | undefined;
    let silence: Silence | undefined;
    try {
      await credentials.refresh();
      node = await this.pool.pick(signal);
      if (call.signals?.some((s) => s?.aborted)) return { verdict: "unsent", error: new Error("aborted") };
      const attempt = { node, sent: new Stopwatch(), token: credentials.token };
      silence = new Silence(this, node);
      const onConnected = (reused: boolean) => {
        if (reused) silence?.suspect(call.purpose === "wait" ? Infinity : limitMs); // a wait has its probes
      };
      const message = { ...call, onConnected, headers: { ...call.headers, ...authorization(attempt.token) } };
      const answered = call.exchange
        ? { ...attempt, answer: await call.exchange(node, message, signal) }
        : await call.hedge.exchange(attempt, message, limitMs);
      const { answer, sent, token } = answered;
      node = answered.node; // it may be that of an earlier attempt
      if (!answer) return { verdict: "queued", error: new Error("still waiting") };
      await credentials.note(token, answer.status);
      const document = answer.status === 200 ? parse<T>(answer.body, call.expect) : undefined;
      const clusterId = answer.headers["fencepost-cluster"]?.toString();
      const result = document ? { document, sent, clusterId } : judge(call.what, node, answer, call.body?.length);
      if (clusterId && answer.status < 500) this.answeredBy = clusterId;
      if ("document" in result || result.verdict === "refused") {
        this.pool.answered(node);
        if (call.purpose === "renewal") this.members.noteDigest(answer);
        this.hints.follow(node, answer, call.purpose, this.members.inUse);
      } else {
        this.pool.failed(node, false);
      }
      return result;
    } catch (error) {
      if (!(error instanceof NetworkError)) throw error;
      // A caller's short timeout must not keep the client at a silent node.
      const cancelled = signal.aborted && (signal.reason as Error | null)?.name !== "TimeoutError";
      if (node && !cancelled && !error.local) this.pool.failed(node, error.silent);
      if (error.silent && !cancelled) silence?.closeUnproven();
      await credentials.refresh(REREAD_MS / 10); // perhaps the handshake has failed
      return { verdict: error.sent ? "unknown" : "unsent", error, silent: error.silent };
    } finally {
      silence?.end();
    }
  }
}
