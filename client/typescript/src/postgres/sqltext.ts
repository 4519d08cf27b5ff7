// Decides from a query's text what it does to the transaction. This catches mistakes, and is no defence against hostile
// SQL. testdata/sql/README.md has the rules and their test cases.

/**
 * What a query does to the transaction. The kinds whose names don't say it:
 * - `setting` reads no data, and may have to precede the SQL guard, as SET TRANSACTION does.
 * - `unfenceable` is part of a two-phase commit, or has several statements of which one begins or ends a transaction.
 *   The adapter can't call the guard between those statements.
 * - `other` may read or write data, so it needs the guard.
 */
export type Kind = "begin" | "commit" | "rollback" | "rollbackToSavepoint" | "setting" | "unfenceable" | "other";

/**
 * The first pattern that matches the start of a statement decides its kind. A start is the statement's first three
 * words, in lower case, each followed by a space (see `starts`).
 */
const RULES: [RegExp, Kind][] = [
  [/^(begin|start) /, "begin"],
  [/^(commit|rollback) prepared /, "unfenceable"],
  [/^(commit|end) /, "commit"],
  [/^(rollback|abort) (\w+ )?to /, "rollbackToSavepoint"],
  [/^(rollback|abort) /, "rollback"],
  [/^prepare transaction (u )?$/, "unfenceable"], // its name is a string, such as 'a' or U&'a', and `starts` omits strings
  [/^(set|reset|show) /, "setting"],
];
/** The statements that don't make PostgreSQL take the transaction's snapshot, the view of the data that it reads. */
const TAKES_NO_SNAPSHOT = /^(set|reset|show|begin|start|savepoint|release|rollback|listen|notify|unlisten|fetch|move|checkpoint) /;
const WORDS_THAT_DECIDE = 3;

// The pieces of a tokenizer for SQL. COMMENT matches only the start of a block comment; endOfComment finds its end.
const COMMENT = String.raw`--[^\r\n]*|/\*`;
/**
 * PostgreSQL joins two strings if only white space and -- comments are between them, with at least one line break
 * (quotecontinue in its scan.l). After E'...', a backslash then escapes a quote in the later part too.
 */
const CONTINUATION = String.raw`'[ \t\f\v]*(?:--[^\n\r]*)?[\n\r](?:[ \t\n\r\f\v]|--[^\n\r]*[\n\r])*'`;
/** E'...' with backslash escapes, an ordinary string, or a quoted name. The closing quote may be missing. */
const QUOTED = String.raw`[Ee]'(?:[^'\\]+|\\.|''|${CONTINUATION})*'?|'[^']*'?|"[^"]*"?`;
/** A string of the form $tag$...$tag$, where the tag may be empty. */
const DOLLAR_QUOTED = String.raw`(?<tag>\$(?:[A-Za-z_\u0080-\uffff][\w\u0080-\uffff]*)?\$).*?(?:\k<tag>|$)`;
const WORD = String.raw`(?<word>[A-Za-z_\u0080-\uffff][\w$\u0080-\uffff]*)`;
/** Matches comments, quoted text, words and semicolons. ANY_TOKEN also matches every other character but white space. */
const TOKEN = new RegExp([COMMENT, QUOTED, DOLLAR_QUOTED, WORD, ";"].join("|"), "gs");
const ANY_TOKEN = new RegExp([COMMENT, QUOTED, DOLLAR_QUOTED, WORD, String.raw`\S`].join("|"), "gs");

/**
 * Classifies a query, which may have several statements. An unknown text is "other", and an empty one is a "setting".
 */
export function kindOf(text: string | undefined): Kind {
  if (text === undefined) return "other";
  const kinds = starts(text).map((start) => RULES.find(([pattern]) => pattern.test(start))?.[1] ?? "other");
  const [first = "setting", ...rest] = kinds;
  if (rest.length === 0) return first;
  // The query has several statements. A BEGIN or a setting that is followed only by settings keeps its kind.
  if ((first === "begin" || first === "setting") && rest.every((kind) => kind === "setting")) return first;
  // Otherwise, the query can be fenced only if none of its statements begins or ends a transaction.
  return kinds.every((kind) => kind === "other" || kind === "setting" || kind === "rollbackToSavepoint") ? "other" : "unfenceable";
}

/**
 * Reports whether a query in auto-commit must be sent as it is, without the transaction that the adapter normally adds.
 * None of these statements changes data:
 * - DISCARD ALL, which the server refuses inside a transaction.
 * - LOCK, SAVEPOINT, RELEASE, and DECLARE without HOLD. The server refuses them outside of a transaction, and an added
 *   one would hide that error.
 */
export function mustRunBare(text = ""): boolean {
  const [first = "", ...rest] = starts(text);
  if (rest.length > 0) return false;
  return /^(discard all|lock|savepoint|release) /.test(first) || (first.startsWith("declare ") && !/\bhold\b/i.test(normalize(text)));
}

/** Returns what comes first in a query: a LOCK, or a statement that takes the transaction's snapshot. */
export function firstAccess(text: string): "lock" | "snapshot" | "neither" {
  const first = starts(text).find((start) => !TAKES_NO_SNAPSHOT.test(start));
  if (first === undefined) return "neither";
  return first.startsWith("lock ") ? "lock" : "snapshot";
}

/**
 * Reports whether a query may make a read-only transaction writable, which PostgreSQL allows until the snapshot is
 * taken.
 */
export function mayAllowWrites(text: string): boolean {
  return /\b(write|transaction_read_only)\b/i.test(tokens(text).join(" "));
}

/**
 * Returns the first three words of each statement in a query. They are in lower case, and each is followed by one
 * space. Comments and quoted text are skipped.
 */
export function starts(text: string): string[] {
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
      // The last statement has its three words, so the rest of the text doesn't matter.
      break;
    }
  }
  return statements.filter((found) => found.length > 0).map((found) => `${found.join(" ")} `);
}

/**
 * Returns a query in a form that patterns can match: in upper case, without comments, and with a space after each
 * token, except around a dot. A string becomes ', and a quoted name becomes "NAME. See testdata/sql/README.md.
 */
export function normalize(text: string): string {
  const words = tokens(text).map((token) => {
    if (token.startsWith('"')) return `"${token.replace(/\W/g, "")}`;
    return token.endsWith("'") || token.startsWith("$") ? "'" : token;
  });
  return `${words.join(" ").replaceAll(" . ", ".").toUpperCase()} `;
}

/** Splits a query into tokens, and drops comments and white space. */
function tokens(text: string): string[] {
  const found = [];
  ANY_TOKEN.lastIndex = 0;
  for (let token = ANY_TOKEN.exec(text); token; token = ANY_TOKEN.exec(text)) {
    if (token[0] === "/*") ANY_TOKEN.lastIndex = endOfComment(text, ANY_TOKEN.lastIndex);
    else if (!token[0].startsWith("--")) found.push(token[0]);
  }
  return found;
}

/** Returns the index just after the block comment whose text begins at `from`. In PostgreSQL, block comments nest. */
function endOfComment(text: string, from: number): number {
  let depth = 1;
  for (const edge of text.slice(from).matchAll(/\/\*|\*\//g)) {
    depth += edge[0] === "/*" ? 1 : -1;
    if (depth === 0) return from + edge.index + 2;
  }
  return text.length;
}
