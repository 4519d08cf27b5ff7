// Tells from its text what a query leaves in its session.
import { normalize, starts } from "./sqltext.js";

const ON_ROWS = new RegExp(
  "^(select|insert|update|delete|merge|with|values|table|copy|truncate|show|explain|notify|lock|" +
    "declare|fetch|move|close|begin|start|commit|end|rollback|savepoint|release|set transaction|set constraints|set local) ",
);
const BUILT_IN = new RegExp(
  "^(SELECT|VALUES|FROM|WHERE|AND|OR|NOT|IN|ANY|ALL|EXISTS|AS|UNION|CASE|WHEN|THEN|ELSE|ARRAY|ROW|CAST|COALESCE|NULLIF|GREATEST|LEAST|EXTRACT|" +
    "NEXTVAL|CURRVAL|LASTVAL|SETVAL|NOW|CLOCK_TIMESTAMP|VERSION|" +
    String.raw`UNNEST|GENERATE_SERIES|SET_CONFIG|(PG_CATALOG\.|FENCEPOST)\S*|(PG_|CURRENT_|TXID_|GEN_RANDOM_|JSONB?_|TO_JSON)\w*)$`,
);
const SESSION_STATE = /\b((SET_CONFIG|PG_(TRY_)?ADVISORY_(UN)?LOCK\w*) \(|INTO (LOCAL |GLOBAL )?TEMP(ORARY)? |CURSOR WITH HOLD\b)/;
const LOOKALIKES = /SET_CONFIG \([^()]*, TRUE \)|\b(INSERT|MERGE) INTO\b/g;
const BEFORE_TABLE = new Set(["INSERT", "UPDATE", "DELETE", "MERGE", "JOIN"]);

interface Parentheses {
  outer?: Parentheses;
  query?: boolean;
  table?: boolean;
  call?: boolean;
}

/** Whether a query may leave a setting or a lock beyond its transaction, or is meant to undo one. See testdata/sql/README.md. */
export function changesSession(text: string | undefined): boolean {
  if (text === undefined) return true;
  const all = starts(text);
  if (!all.every((start) => ON_ROWS.test(start))) return true;
  // A bulk write is slow to normalize.
  if (!/_config|advisory/i.test(text) && all.every((start) => /^(insert|update|delete) /.test(start))) return false;
  const code = normalize(text);
  return SESSION_STATE.test(code.replace(LOOKALIKES, "")) || code.split(";").some(callsWithoutTable);
}

/** Whether a normalized statement is a query of no table that calls an unknown function. */
function callsWithoutTable(statement: string): boolean {
  if (!/^[ (]*(SELECT|VALUES|WITH) /.test(statement)) return false;
  const words = statement.split(" ");
  const top: Parentheses = {};
  let inner = top;
  for (const [i, word] of words.entries()) {
    if (word === "(") {
      inner = { outer: inner };
    } else if (word === ")" && inner.outer) {
      if (inner.call && !inner.table) inner.outer.call = true;
      inner = inner.outer;
    } else if (word === "SELECT") {
      inner.query = true;
    } else if (BEFORE_TABLE.has(word)) {
      inner.table = true;
    } else if (word === "FROM") {
      if (inner.query && words[i - 1] !== "DISTINCT" && words[i + 1] !== "DUAL" && !isUnknownCall(words, i + 1)) inner.table = true;
    } else if (isUnknownCall(words, i)) {
      inner.call = true;
    }
    if (top.table) return false;
  }
  return top.call === true;
}

/** After AS and ::, a type or an alias may have parentheses. */
function isUnknownCall(words: string[], i: number): boolean {
  if (words[i + 1] !== "(" || words[i - 1] === "AS" || words[i - 1] === ":") return false;
  const name = words[i] ?? "";
  return /^["A-Z_\u0080-\uffff]/.test(name) && !BUILT_IN.test(name);
}
