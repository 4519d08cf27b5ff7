import type { Code, Problem } from "./wire.js";

/** The base of this package's errors. A bad argument is a TypeError or RangeError instead. */
export class FencepostError extends Error {
  override name = "FencepostError";
}

/** The request was refused, and nothing changed. */
export class RefusedError extends FencepostError {
  override name = "RefusedError";
  /** Why, such as "lease_held". It is undefined if a proxy refused. */
  readonly code: Code | undefined;

  constructor(
    message: string,
    readonly status: number,
    /** The node's answer, with details such as the holder. */
    readonly problem?: Problem,
  ) {
    super(message);
    this.code = problem?.code;
  }
}

/** No node could serve the request, and nothing changed. */
export class UnavailableError extends FencepostError {
  override name = "UnavailableError";
}

/** The change may have been made, or may still be. Read before you repeat it. */
export class OutcomeUnknownError extends FencepostError {
  override name = "OutcomeUnknownError";
}

/** The lease has ended, so somebody else may have it. */
export class LeaseLostError extends FencepostError {
  override name = "LeaseLostError";

  constructor(
    readonly lease: string,
    readonly token: number,
    /** "deadline" if the lease could not be renewed in time. Otherwise it is the API's reason, such as "released". */
    readonly reason: string,
    cause?: unknown,
    /** Describes the cause in the message. Default: the cause's own message. */
    detail = cause ? describe(cause) : "",
  ) {
    const why = reason === "deadline" ? "it could not be renewed in time" : reason;
    super(`lease ${lease} (token ${token}) is lost: ${why}${detail ? ` (${detail})` : ""}`, cause ? { cause } : {});
  }
}

/** The SQL guard has refused the lease's token, because the database has seen a newer one. */
export class StaleTokenError extends LeaseLostError {
  override name = "StaleTokenError";

  constructor(lease: string, token: number, cause?: unknown) {
    super(lease, token, "stale_token", cause);
  }
}

/** The SQL guard is missing, or its set-up doesn't fit the job. The lease is still held. */
export class GuardSetupError extends FencepostError {
  override name = "GuardSetupError";

  constructor(
    message: string,
    /**
     * "not_installed": the database has no SQL guard. "wrong_lease": the resource belongs to another lease.
     * "token_required": a protected table was written without a call of the guard for its resource.
     */
    readonly reason: "not_installed" | "wrong_lease" | "token_required",
    cause?: unknown,
  ) {
    super(message, cause ? { cause } : {});
  }
}

/**
 * The job of `Client.once` has succeeded, but writing that into the job's record failed or has an unknown outcome. So
 * the job may run again.
 */
export class NotRecordedError extends FencepostError {
  override name = "NotRecordedError";
}

/** Node's permission model forbids this process to use the network. No retry can cure that. */
export class NetworkDeniedError extends FencepostError {
  constructor(cause: unknown) {
    super("Node's permission model denies access to the network: run node with --allow-net", { cause });
  }
}

/**
 * Reports whether Node's permission model has caused the error. Asking process.permission in advance would be wrong
 * under --permission-audit, which reports a missing permission but allows the access.
 */
export function isAccessDenied(error: unknown): boolean {
  return (error as { code?: unknown } | undefined)?.code === "ERR_ACCESS_DENIED";
}

/** Returns the error for a lease that has ended for this reason. */
export function lossOf(lease: string, token: number, reason: string, cause?: unknown, detail?: string): LeaseLostError {
  if (reason === "stale_token") return new StaleTokenError(lease, token, cause);
  return new LeaseLostError(lease, token, reason, cause, detail);
}

/** Reports whether the error is a refusal with one of these codes. */
export function refusedAs(error: unknown, ...codes: Code[]): error is RefusedError {
  return error instanceof RefusedError && codes.some((code) => code === error.code);
}

/**
 * Reports whether the error is an AbortError, which Node's own functions throw in place of an aborted signal's reason.
 */
export function isAbortError(error: unknown): boolean {
  return error instanceof Error && error.name === "AbortError";
}

/** Returns a message for any thrown value. */
export function describe(error: unknown): string {
  if (error instanceof Error) return error.message;
  try {
    return String(error);
  } catch {
    return "an object without text"; // a hook can throw anything
  }
}
