import { describe } from "./errors.js";
import { now } from "./time.js";

/** Receives the client's warnings. You can pass `console`, or a logger of pino or winston. */
export interface Logger {
  warn(message: string): unknown;
}

const REPEAT_AFTER_MS = 300_000;
/** How many topics `repeated` remembers. */
const MAX_TOPICS = 256;

/** Logs the warnings of one client. If the user's logger fails, the message becomes a process warning instead. */
export class Log {
  readonly #logger: Logger | undefined;
  /** When each topic was last logged, oldest first. */
  readonly #topics = new Map<string, number>();

  constructor(logger: Logger | undefined) {
    if (logger && typeof logger.warn !== "function") throw new TypeError("a logger must have the method warn");
    this.#logger = logger;
  }

  /** Logs an event of a lease or a wait. Without a logger, the message goes to the console. */
  warn(message: string): void {
    const logger: Logger = this.#logger ?? console;
    // The async wrapper catches both a logger that throws and one that returns a rejected promise.
    const write = async () => await logger.warn(`fencepost: ${message}`);
    write().catch((error: unknown) => emit(`${message} (the logger failed: ${describe(error)})`));
  }

  /**
   * Logs a mistake in the use of the client, or a failure that is not thrown because it must not replace the work's
   * result. Without a logger, the message becomes a process warning.
   */
  notice(message: string, cause: unknown): void {
    const text = `${message}: ${describe(cause)}`;
    if (this.#logger) this.warn(text);
    else emit(text);
  }

  /** Like warn, for problems that can recur often. Messages with the same topic are logged once in five minutes. */
  repeated(topic: string, message: string): void {
    // Forget the topics that may be logged again, and the oldest ones if too many are remembered.
    for (const [oldest, at] of this.#topics) {
      if (now() - at < REPEAT_AFTER_MS && this.#topics.size < MAX_TOPICS) break;
      this.#topics.delete(oldest);
    }
    if (this.#topics.has(topic)) return;
    this.#topics.set(topic, now());
    this.warn(message);
  }
}

function emit(message: string): void {
  process.emitWarning(message, "FencepostWarning");
}
