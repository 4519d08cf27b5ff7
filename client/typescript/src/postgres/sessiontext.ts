// Decides from a query's text whether it may change the database session beyond its transaction, as a setting, an
// advisory lock or a temporary table does. A job whose statements are refused can't undo such changes, so the adapter
// closes the connections on which it may have made any. testdata/sql/README.md has the rules and their test cases.
//
// The patterns match two simplified forms of a query, both without comments:
// - ON_ROWS matches the result of `starts`: each statement's first three words, in lower case, each followed by a
//   space.
// - The others match the result of `normalize`: the query in upper case, with a space after each token, as in
//   "SELECT F ( 1 ) ". A quoted name begins with a double quote.

import { normalize, starts } from "./sqltext.js";

/** The beginnings of statements that normally affect only rows or the current transaction. */
const ON_ROWS = new RegExp(
  "^(select|insert|update|delete|merge|with|values|table|copy|truncate|show|explain|notify|lock|" +
    "declare|fetch|move|close|begin|start|commit|end|rollback|savepoint|release|set transaction|set constraints|set local) ",
);
/**
 * The keywords and built-in functions that may precede a parenthesis. Any other name before a parenthesis may be a
 * function of the user's, whose effects are unknown. The list must match testdata/sql/builtins.txt.
 */
export const BUILT_IN: RegExp = new RegExp(
  "^(SELECT|DISTINCT|VALUES|FROM|JOIN|ON|USING|WHERE|BY|LIMIT|OFFSET|UNION|EXCEPT|INTERSECT|AS|MATERIALIZED|" +
    "AND|OR|NOT|IN|ANY|ALL|EXISTS|BETWEEN|I?LIKE|CASE|WHEN|THEN|ELSE|ARRAY|ROW|INTERVAL|ZONE|VARYING|" +
    "CAST|CONVERT|COALESCE|NULLIF|IF|IFNULL|GREATEST|LEAST|COUNT|SUM|MIN|MAX|AVG|ROUND|TRUNC|FLOOR|CEIL(ING)?|ABS|MOD|POWER|RAND(OM)?|" +
    "HASHTEXT(EXTENDED)?|MD5|SHA[0-9]+|CRC32|(EN|DE)CODE|(UN)?HEX|LOWER|UPPER|(CHAR_)?LENGTH|CONCAT(_WS)?|FORMAT|" +
    "LEFT|RIGHT|SUBSTR(ING)?|[BLR]?TRIM|[LR]PAD|REPLACE|SPLIT_PART|STRING_(AGG|TO_ARRAY|TO_TABLE)|" +
    "NOW|AGE|EXTRACT|TIMEZONE|DATE(DIFF|_ADD|_SUB|_PART|_TRUNC|_FORMAT)?|TIMESTAMPDIFF|MAKE_(INTERVAL|DATE|TIME|TIMESTAMP(TZ)?)|" +
    "(CLOCK|STATEMENT|TRANSACTION|UNIX|UTC)_TIMESTAMP|TO_(CHAR|DATE|NUMBER|TIMESTAMP|REGCLASS|JSONB?)|" +
    "JSONB?_(AGG|EXTRACT|(BUILD_)?(OBJECT|ARRAY)|(EACH|ARRAY_ELEMENTS)(_TEXT)?|(TO|POPULATE)_RECORD(SET)?|TABLE)|(ROW|ARRAY)_TO_JSON|" +
    "ARRAY_(AGG|LENGTH|TO_STRING)|CARDINALITY|UNNEST|GENERATE_SERIES|NEXTVAL|CURRVAL|LASTVAL|SETVAL|GEN_RANDOM_(UUID|BYTES)|" +
    "LAST_INSERT_ID|ROW_COUNT|FOUND_ROWS|UUID|VERSION|DATABASE|CONNECTION_ID|SLEEP|SET_CONFIG|" +
    "CURRENT_(SETTING|DATABASE|SCHEMAS?|QUERY|USER|ROLE|DATE|TIME|TIMESTAMP)|(PG_CATALOG\\.|FENCEPOST)\\S*|(PG_|TXID_)\\w*)$",
);
/** What changes the session even inside a statement that matches ON_ROWS. */
const SESSION_STATE = /\b((SET_CONFIG|PG_(TRY_)?ADVISORY_(UN)?LOCK\w*) \(|INTO (LOCAL |GLOBAL )?TEMP(ORARY)? |CURSOR WITH HOLD\b)/;
/** Harmless text that SESSION_STATE would match: a setting for one transaction, and INSERT INTO a table named TEMP. */
const LOOKALIKES = /SET_CONFIG \([^()]*, TRUE \)|\b(INSERT|MERGE) INTO\b/g;
/** The start of a keyword or an identifier. */
const NAME = /^["A-Z_\u0080-\uffff]/;

/**
 * Reports whether a query may leave a setting or a lock beyond its transaction, or is meant to undo one. If the text is
 * unknown, it assumes so.
 */
export function changesSession(text: string | undefined): boolean {
  if (text === undefined) return true;
  const all = starts(text);
  if (!all.every((start) => ON_ROWS.test(start))) return true;
  // Shortcut for plain writes, because a bulk write is slow to normalize.
  if (!/_config|advisory/i.test(text) && all.every((start) => /^(insert|update|delete) /.test(start))) return false;
  const code = normalize(text);
  return SESSION_STATE.test(code.replace(LOOKALIKES, "")) || code.split(";").some(callsWithoutTable);
}

/**
 * Reports whether a normalized statement calls an unknown function and uses no table, as in SELECT set_tenant(7). Such
 * a query is taken to change the session. A table that appears only in the function's arguments doesn't count.
 */
function callsWithoutTable(statement: string): boolean {
  if (!/^[ (]*(SELECT|VALUES|WITH) /.test(statement)) return false;
  const words = statement.split(" ");
  // Names that can follow FROM without being a table: MySQL's placeholder DUAL, and the names of WITH queries.
  const notTables = new Set(["DUAL"]);
  let calls = false;
  let inFrom = false;
  for (let i = 0; i < words.length; i++) {
    const before = words[i - 1] ?? "";
    const word = words[i] ?? "";
    if (!NAME.test(word)) continue;
    // A write in or after a WITH clause uses a table.
    if (["INSERT", "UPDATE", "DELETE", "MERGE"].includes(word) && ["(", ")"].includes(before)) return false;
    if (["FROM", "BY"].includes(word) || (word === "SELECT" && before !== "(")) {
      // FROM begins a FROM clause. GROUP BY, ORDER BY, or a SELECT that is not a subquery, ends it. The FROM of IS
      // DISTINCT FROM and of EXTRACT(x FROM y) begins none.
      inFrom = word === "FROM" && before !== "DISTINCT" && words[i - 3] !== "EXTRACT";
    } else if (words[i + 1] === "AS" && ["(", "NOT", "MATERIALIZED"].includes(words[i + 2] ?? "")) {
      // This word names a WITH query, which is not a table.
      notTables.add(word);
    } else if (words[i + 1] === "(" && !BUILT_IN.test(word)) {
      // An unknown name before a parenthesis is a call, unless it follows AS, :: or ")", where it is a type or an
      // alias. Skip what is in the parentheses.
      calls ||= !["AS", ":", ")"].includes(before);
      i = closingParenthesis(words, i + 1);
    } else if ((before === "JOIN" || (inFrom && ["FROM", ","].includes(before))) && !notTables.has(word)) {
      // This word follows JOIN, or FROM or a comma in a FROM clause, so it names a table.
      return false;
    }
  }
  return calls;
}

/** Returns the index of the parenthesis that closes the one at `opening`, or words.length if there is none. */
function closingParenthesis(words: string[], opening: number): number {
  let depth = 0;
  for (let i = opening; i < words.length; i++) {
    if (words[i] === "(") depth++;
    if (words[i] === ")") depth--;
    if (depth === 0) return i;
  }
  return words.length;
}
