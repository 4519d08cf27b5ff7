// Tells from its text what a query leaves in its session.
import { normalize, starts } from "./sqltext.js";

const ON_ROWS = new RegExp(
  "^(select|insert|update|delete|merge|with|values|table|copy|truncate|show|explain|notify|lock|" +
    "declare|fetch|move|close|begin|start|commit|end|rollback|savepoint|release|set transaction|set constraints|set local) ",
);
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
const SESSION_STATE = /\b((SET_CONFIG|PG_(TRY_)?ADVISORY_(UN)?LOCK\w*) \(|INTO (LOCAL |GLOBAL )?TEMP(ORARY)? |CURSOR WITH HOLD\b)/;
const LOOKALIKES = /SET_CONFIG \([^()]*, TRUE \)|\b(INSERT|MERGE) INTO\b/g;
const NAME = /^["A-Z_\u0080-\uffff]/;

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
  const notTables = new Set(["DUAL"]);
  let calls = false;
  let inFrom = false;
  for (let i = 0; i < words.length; i++) {
    const before = words[i - 1] ?? "";
    const word = words[i] ?? "";
    if (!NAME.test(word)) continue;
    if (["INSERT", "UPDATE", "DELETE", "MERGE"].includes(word) && ["(", ")"].includes(before)) return false;
    if (["FROM", "BY"].includes(word) || (word === "SELECT" && before !== "(")) {
      inFrom = word === "FROM" && before !== "DISTINCT" && words[i - 3] !== "EXTRACT";
    } else if (words[i + 1] === "AS" && ["(", "NOT", "MATERIALIZED"].includes(words[i + 2] ?? "")) {
      notTables.add(word);
    } else if (words[i + 1] === "(" && !BUILT_IN.test(word)) {
      calls ||= !["AS", ":", ")"].includes(before); // a type or an alias may have parentheses
      i = closingParenthesis(words, i + 1);
    } else if ((before === "JOIN" || (inFrom && ["FROM", ","].includes(before))) && !notTables.has(word)) {
      return false;
    }
  }
  return calls;
}

function closingParenthesis(words: string[], opening: number): number {
  let depth = 0;
  for (let i = opening; i < words.length; i++) {
    if (words[i] === "(") depth++;
    if (words[i] === ")") depth--;
    if (depth === 0) return i;
  }
  return words.length;
}
