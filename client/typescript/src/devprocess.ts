// Runs a fencepost node as a child process, for the test fixture in testing.ts. Commands go to its stdin, and answers
// come from its stdout, each as one line of JSON.

import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import type { Socket } from "node:net";
import { createInterface } from "node:readline";
import { sleep } from "./time.js";
import { LEASE_NAME, wellFormed } from "./wire.js";

const ANSWER_MS = 120_000; // fails a test that hangs; even a busy machine answers much sooner
const MAX_LOG_CHARACTERS = 16_384;
const HOW_TO_GET_IT =
  "Install fencepost, or run 'make build' in its sources. " +
  "Then put the program on the PATH, or set FENCEPOST_BIN to its path.";

/** The node's answer to a command. */
export interface Answer {
  /** The fencing tokens of the holders that were revoked or replaced. */
  tokens: number[];
  /** Only after "replace": the options with which to acquire the lease as the next holder. */
  successor?: { holder: string; slots: number; take: number };
}

/** Reports whether an environment variable could configure a client or a node. */
export function isSetting(variable: string): boolean {
  return variable.startsWith("FENCEPOST_") && variable !== "FENCEPOST_BIN";
}

/**
 * A node in a child process, `fencepost dev --control`. When this process exits, the child removes its data and exits,
 * too.
 */
export class DevProcess {
  readonly #program = process.env.FENCEPOST_BIN || "fencepost";
  readonly #child: ChildProcessWithoutNullStreams;
  readonly #lines: AsyncIterator<string>;
  /** Resolves when the child has exited or failed to start. The error is for callers that still expect an answer. */
  readonly #ended: Promise<Error>;
  /** The end of the child's stderr, for error messages. */
  #log = "";

  constructor() {
    this.#child = spawn(this.#program, ["dev", "--control", "--nodes", "1", "--port", "0", "-o", "json"], {
      env: Object.fromEntries(Object.entries(process.env).filter(([name]) => !isSetting(name))),
      detached: true, // so that it can clean up after our process group is killed
    });
    const { stdin, stdout, stderr } = this.#child;
    this.#ended = new Promise((resolve) => {
      this.#child.on("error", (error) => resolve(this.#notStarted(error)));
      this.#child.on("close", (status, signal) => resolve(this.#exited(status ?? signal)));
    });
    stdin.on("error", () => {}); // #ended reports the cause
    stderr.setEncoding("utf8").on("data", (text: string) => (this.#log = (this.#log + text).slice(-MAX_LOG_CHARACTERS)));
    this.#lines = createInterface({ input: stdout })[Symbol.asyncIterator]();
    // A server that nobody stops must not keep the test runner alive. Some of Bun's pipes have no unref.
    for (const handle of [this.#child, stdin as Socket, stdout as Socket, stderr as Socket]) handle.unref?.();
  }

  /** Waits until the node is ready, and returns its URL. */
  async ready(): Promise<string> {
    return (await this.#read<{ endpoints: [string] }>()).endpoints[0];
  }

  /**
   * Tells the node to take a lease from the holder with this token. Token 0 means all holders. With "revoke", the
   * holder can notice the loss. With "replace", it is not told, as if it had been paused.
   */
  async ask(op: "revoke" | "replace", name: string, token = 0): Promise<Answer> {
    if (this.#child.stdin.writableEnded) throw new Error(`${op}: the test's server has been stopped`);
    this.#child.stdin.write(JSON.stringify({ op, name: wellFormed(name, LEASE_NAME), token }) + "\n");
    const answer = await this.#read<Answer & { error?: string }>();
    if (answer.error) throw new Error(`${op}: ${answer.error}`);
    return answer;
  }

  /** Closes the child's stdin, which makes it exit, and waits until it has. */
  async stop(): Promise<void> {
    this.#child.stdin.end();
    await this.#within(this.#ended);
  }

  /** Reads the child's next line of JSON. It throws if the child exits first. */
  async #read<T>(): Promise<T> {
    const line = this.#lines.next().then<string | Error>((next) => (next.done ? this.#ended : next.value));
    const result = await this.#within(Promise.race([line, this.#ended]));
    if (typeof result !== "string") throw result;
    return JSON.parse(result) as T;
  }

  /**
   * Awaits `outcome`, but kills the child and throws after ANSWER_MS. The child is unref'ed, so this timer is also what
   * keeps the event loop alive during the wait.
   */
  async #within<T>(outcome: Promise<T>): Promise<T> {
    const done = new AbortController();
    const timeout = sleep(ANSWER_MS, done.signal).then((): Promise<T> => {
      if (done.signal.aborted) return outcome;
      this.#child.kill("SIGKILL");
      throw new Error(`${this.#program} dev has not answered within ${ANSWER_MS / 1000} seconds`);
    });
    try {
      return await Promise.race([outcome, timeout]);
    } finally {
      done.abort();
    }
  }

  #notStarted(cause: Error): Error {
    const problem =
      this.#program === "fencepost"
        ? "the program fencepost is not on the PATH"
        : `FENCEPOST_BIN is ${this.#program}, which is not a program`;
    return new Error(`${problem} (${cause.message}). ${HOW_TO_GET_IT}`, { cause });
  }

  #exited(status: number | string | null): Error {
    return new Error(`${this.#program} dev has exited with status ${status}: ${this.#log.trim()}`);
  }
}
