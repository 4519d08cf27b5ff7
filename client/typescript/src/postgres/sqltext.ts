// Tells from its text what a query does to the transaction. It guards against mistakes, and is no defence against hostile SQL.

/**
 * - `setting` reads no data, and may have to precede the guard, as SET TRANSACTION does.
 * - `unfenceable` is part of a two-phase commit, or begins or ends a transaction among other statements.
 *   The guard can't get between those.
 */
export type Kind = "begin" | "commit" | "rollback" | "rollbackToSavepoint" | "setting" | "unfenceable" | "other";

/** The first pattern that matches the start of a statement decides. Each word is followed by one space. */
const RULES: [RegExp, Kind][] = [
  [/^(begin|start) /, "begin"],
  [/^(commit|rollback) prepared /, "unfenceable"],
  [/^(commit|end) /, "commit"],
  [/^(rollback|abort) (\w+ )?to /, "rollbackToSavepoint"],
  [/^(rollback|abort) /, "rollback"],
  [/^prepare transaction (u )?$/, "unfenceable"], // its name is a string, such as 'a' or U&'a'
  [/^(set|reset|show) /, "setting"],
];
const TAKES_NO_SNAPSHOT = /^(set|reset|show|begin|start|savepoint|release|rollback|listen|notify|unlisten|fetch|move|checkpoint) /;
const WORDS_THAT_DECIDE = 3;

const COMMENT = String.raw`--[^\r\n]*|/\*`;
const QUOTED = String.raw`[Ee]'(?:[^'\\]+|\\.|'')*'?|'[^']*'?|"[^"]*"?`;
const DOLLAR_QUOTED = String.raw`(?<tag>\$(?:[A-Za-z_\u0080-\uffff][\w\u0080-\uffff]*)?\$).*?(?:\k<tag>|$)`;
const WORD = String.raw`(?<word>[A-Za-z_\u0080-\uffff][\w$\u0080-\uffff]*)`;
const TOKEN = new RegExp([COMMENT, QUOTED, DOLLAR_QUOTED, WORD, ";"].join("|"), "gs");

const ON_ROWS = new RegExp(
  "^(select|insert|update|delete|merge|with|values|table|copy|truncate|show|explain|notify|lock|" +
    "declare|fetch|move|close|begin|start|commit|end|rollback|savepoint|release|set transaction|set constraints|set local) ",
);
const BUILT_IN =
  "pg_|current_|txid_|gen_random_|fencepost|" +
  String.raw`(nextval|currval|lastval|now|clock_timestamp|version|cast|coalesce|unnest|generate_series|set_config)\b`;
const ONLY_CALLS = new RegExp(String.raw`^\s*select\s+(\*\s+from\s+)?(?!${BUILT_IN})[\w."]+\s*\((?!.*\bfrom\b)`, "is");
const SESSION_STATE = /\b(pg_(try_)?advisory_(un)?lock\w*\s*\(|set_config\s*\((?![^()]*,\s*true\s*\))|into\s+temp(orary)?\s|with\s+hold\b)/i;

/** Whether a query may leave a setting or a lock beyond its transaction, or is meant to undo one. See testdata/sql/README.md. */
export function changesSession(text: string | undefined): boolean {
  return text === undefined || SESSION_STATE.test(text) || ONLY_CALLS.test(text) || !starts(text).every((start) => ON_ROWS.test(start));
}

export function kindOf(text: string | undefined): Kind {
  if (text === undefined) return "other";
  const kinds = starts(text).map((start) => RULES.find(([pattern]) => pattern.test(start))?.[1] ?? "other");
  const [first = "setting", ...rest] = kinds;
  if (rest.length === 0) return first;
  if ((first === "begin" || first === "setting") && rest.every((kind) => kind === "setting")) return first;
  return kinds.every((kind) => kind === "other" || kind === "setting" || kind === "rollbackToSavepoint") ? "other" : "unfenceable";
}

/**
 * Whether a query in auto-commit must get no transaction of the adapter's. Such a query changes no data.
 * The server refuses DISCARD ALL inside a transaction, and the others outside one.
 */
export function mustRunBare(text = ""): boolean {
  const [first = "", ...rest] = starts(text);
  if (rest.length > 0) return false;
  return /^(discard all|lock|savepoint|release) /.test(first) || (first.startsWith("declare ") && !/\bhold\b/i.test(text));
}

/** Tells what comes first in a query: a LOCK, or a statement that takes the transaction's snapshot. */
export function firstAccess(text: string): "lock" | "snapshot" | "neither" {
  const first = starts(text).find((start) => !TAKES_NO_SNAPSHOT.test(start));
  if (first === undefined) return "neither";
  return first.startsWith("lock ") ? "lock" : "snapshot";
}

/** Whether a query may make a read-only transaction writable, which PostgreSQL allows until the snapshot is taken. */
export function mayAllowWrites(text: string): boolean {
  return /\b(write|transaction_read_only)\b/i.test(text);
}

/** The first words of each statement in lower case, without comments and quoted text. */
function starts(text: string): string[] {
  const lastSemicolon = text.lastIndexOf(";");
  let words: string[] = [];
  const statements = [words];
  TOKEN.lastIndex = 0;
  for (let token = TOKEN.exec(text); token; token = TOKEN.exec(text)) {
    if (token[0] === "/*") {
      TOKEN.lastIndex = endOfComment(text, TOKEN.lastIndex);
    } else if (token[0] === ";") {
      words = [];
      statements.push(words);
    } else if (words.length < WORDS_THAT_DECIDE) {
      if (token.groups?.word) words.push(token[0].toLowerCase());
    } else if (token.index > lastSemicolon) {
      break;
    }
  }
  return statements.filter((found) => found.length > 0).map((found) => `${found.join(" ")} `);
}

/** Comments nest. */
function endOfComment(text: string, from: number): number {
  let depth = 1;
  for (const edge of text.slice(from).matchAll(/\/\*|\*\//g)) {
    depth += edge[0] === "/*" ? 1 : -1;
    if (depth === 0) return from + edge.index + 2;
  }
  return text.length;
}
