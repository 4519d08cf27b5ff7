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
    /** "deadline" if it could not be renewed in time; else the API's reason, such as "released". */
    readonly reason: string,
    cause?: unknown,
  ) {
    const why = reason === "deadline" ? "it could not be renewed in time" : reason;
    super(`lease ${lease} (token ${token}) is lost: ${why}${cause ? ` (${describe(cause)})` : ""}`, cause ? { cause } : {});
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
    readonly reason: "not_installed" | "wrong_lease" | "token_required",
    cause?: unknown,
  ) {
    super(message, cause ? { cause } : {});
  }
}

/** The job of `once` has succeeded, but its run may not be recorded. So it may be repeated. */
export class NotRecordedError extends FencepostError {
  override name = "NotRecordedError";
}

export function lossOf(lease: string, token: number, reason: string, cause?: unknown): LeaseLostError {
  return reason === "stale_token" ? new StaleTokenError(lease, token, cause) : new LeaseLostError(lease, token, reason, cause);
}

export function refusedAs(error: unknown, ...codes: Code[]): error is RefusedError {
  return error instanceof RefusedError && codes.some((code) => code === error.code);
}

/** Node's own functions wrap the reason of a signal in such an error. */
export function isAbortError(error: unknown): boolean {
  return error instanceof Error && error.name === "AbortError";
}

export function describe(error: unknown): string {
  if (error instanceof Error) return error.message;
  try {
    return String(error);
  } catch {
    return "an object without text"; // a hook can throw anything
  }
}
