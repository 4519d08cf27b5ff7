// NODE_PATH must lead to these packages: see .ci/run.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  { files: ["httpapi/ui/**"], languageOptions: { globals: globals.browser } },
  { files: ["scripts/tests/databases/testdata/orms/**"], languageOptions: { globals: globals.nodeBuiltin } },
];
