import { describe } from "./errors.js";
import { now } from "./time.js";

/** Takes the client's warnings. `console` and the loggers of pino and winston fit. */
export interface Logger {
  warn(message: string): unknown;
}

const REPEAT_AFTER_MS = 300_000;
const MAX_TOPICS = 256;

/** The warnings of one client. A logger that fails never disturbs the client. */
export class Log {
  readonly #logger: Logger | undefined;
  /** When each topic was last logged, oldest first. */
  readonly #topics = new Map<string, number>();

  constructor(logger: Logger | undefined) {
    if (logger && typeof logger.warn !== "function") throw new TypeError("a logger must have the method warn");
    this.#logger = logger;
  }

  /** Reports what happens to a lease or a wait. Without a logger, it goes to the console. */
  warn(message: string): void {
    const logger: Logger = this.#logger ?? console;
    const write = async () => await logger.warn(`fencepost: ${message}`);
    write().catch((error: unknown) => emit(`${message} (the logger failed: ${describe(error)})`));
  }

  /** Reports a mistake, or a failure that must not replace the work's result. Without a logger, it is a process warning. */
  notice(message: string, cause: unknown): void {
    const text = `${message}: ${describe(cause)}`;
    if (this.#logger) this.warn(text);
    else emit(text);
  }

  /** Like warn, for what many calls can meet again and again. Each topic is logged once in five minutes. */
  repeated(topic: string, message: string): void {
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
