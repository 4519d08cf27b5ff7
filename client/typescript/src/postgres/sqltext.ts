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
/**
 * PostgreSQL joins two strings if only white space and -- comments are between them, with at least one line break
 * (quotecontinue in its scan.l). After E'...', a backslash then escapes a quote in the later part too.
 */
const CONTINUATION = String.raw`'[ \t\f\v]*(?:--[^\n\r]*)?[\n\r](?:[ \t\n\r\f\v]|--[^\n\r]*[\n\r])*'`;
/** E'...' with backslash escapes, an ordinary string, or a quoted name. The closing quote may be missing. */
const QUOTED = String.raw`[Ee]'(?:[^'\\]+|\\.|''|${CONTINUATION})*'?|'[^']*'?|"[^"]*"?`;
const DOLLAR_QUOTED = String.raw`(?<tag>\$(?:[A-Za-z_\u0080-\uffff][\w\u0080-\uffff]*)?\$).*?(?:\k<tag>|$)`;
const WORD = String.raw`(?<word>[A-Za-z_\u0080-\uffff][\w$\u0080-\uffff]*)`;
const TOKEN = new RegExp([COMMENT, QUOTED, DOLLAR_QUOTED, WORD, ";"].join("|"), "gs");
const ANY_TOKEN = new RegExp([COMMENT, QUOTED, DOLLAR_QUOTED, WORD, String.raw`\S`].join("|"), "gs");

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
  return /^(discard all|lock|savepoint|release) /.test(first) || (first.startsWith("declare ") && !/\bhold\b/i.test(normalize(text)));
}

/** Tells what comes first in a query: a LOCK, or a statement that takes the transaction's snapshot. */
export function firstAccess(text: string): "lock" | "snapshot" | "neither" {
  const first = starts(text).find((start) => !TAKES_NO_SNAPSHOT.test(start));
  if (first === undefined) return "neither";
  return first.startsWith("lock ") ? "lock" : "snapshot";
}

/** Whether a query may make a read-only transaction writable, which PostgreSQL allows until the snapshot is taken. */
export function mayAllowWrites(text: string): boolean {
  return /\b(write|transaction_read_only)\b/i.test(tokens(text).join(" "));
}

/** The first words of each statement in lower case, without comments and quoted text. */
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
      break;
    }
  }
  return statements.filter((found) => found.length > 0).map((found) => `${found.join(" ")} `);
}

/** The form of a text that testdata/sql/README.md describes. */
export function normalize(text: string): string {
  const words = tokens(text).map((token) => {
    if (token.startsWith('"')) return `"${token.replace(/\W/g, "")}`;
    return token.endsWith("'") || token.startsWith("$") ? "'" : token;
  });
  return `${words.join(" ").replaceAll(" . ", ".").toUpperCase()} `;
}

/** All but comments and white space. */
function tokens(text: string): string[] {
  const found = [];
  ANY_TOKEN.lastIndex = 0;
  for (let token = ANY_TOKEN.exec(text); token; token = ANY_TOKEN.exec(text)) {
    if (token[0] === "/*") ANY_TOKEN.lastIndex = endOfComment(text, ANY_TOKEN.lastIndex);
    else if (!token[0].startsWith("--")) found.push(token[0]);
  }
  return found;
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
