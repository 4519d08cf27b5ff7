// Finds the SQL guard's refusal in the errors of database drivers and ORMs.
import { GuardSetupError, StaleTokenError } from "./errors.js";

/** Why the SQL guard has refused a transaction. The SQLSTATEs are LF001, LF002 and LF003. */
export type Refusal = "stale_token" | "wrong_lease" | "token_required";

type Fields = Record<string, unknown>;

const BY_SQLSTATE = new Map<unknown, Refusal>([
  ["LF001", "stale_token"],
  ["LF002", "wrong_lease"],
  ["LF003", "token_required"],
]);

/** The fields that hold a SQLSTATE: in pg and postgres.js, in mysql2 and mariadb, and in Prisma's two kinds of adapter. */
const SQLSTATE_FIELDS = ["code", "sqlState", "originalCode", "state"];
/** The fields that hold another error: the standard ones, Sequelize's, TypeORM's, and Prisma's. */
const CAUSE_FIELDS = ["cause", "errors", "original", "driverError", "meta", "driverAdapterError"];
const MAX_CAUSES = 1000;

/**
 * Returns why the SQL guard refused a transaction, given an error of any database driver or ORM. It returns undefined
 * if the error is not such a refusal. It searches the error and its causes for the SQLSTATE, and ignores messages,
 * because they can quote the user's data.
 */
export function refusal(error: unknown): Refusal | undefined {
  for (const cause of causes(error)) {
    if (cause instanceof StaleTokenError) return "stale_token";
    if (cause instanceof GuardSetupError && cause.reason !== "not_installed") return cause.reason;
    for (const field of SQLSTATE_FIELDS) {
      const found = BY_SQLSTATE.get(cause[field]);
      if (found) return found;
    }
  }
  return undefined;
}

/** Returns an error and all the errors that it wraps, outermost first. */
export function causes(error: unknown): Set<Fields> {
  const found = new Set<Fields>();
  const add = (value: unknown) => {
    if (typeof value === "object" && value !== null && found.size < MAX_CAUSES) found.add(value as Fields);
  };
  add(error);
  for (const known of found) {
    CAUSE_FIELDS.flatMap((field) => known[field]).forEach(add);
  }
  return found;
}
