// Warns if pg or knex is newer than the releases with which the adapter was tested. A new release could send statements
// in a way that bypasses the adapter's hooks, and no check at run time could detect that.

import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join, resolve, sep } from "node:path";

/** Raise these when `make typescript` and `make orms` pass with a newer release. */
const NEWEST_TESTED = { pg: "8.23", knex: "3.3" };

const checked = new Set<string>();

/** Warns once if a library is newer than the tested one. */
export function checkVersion(library: keyof typeof NEWEST_TESTED): void {
  if (checked.has(library)) return;
  checked.add(library);
  const tested = NEWEST_TESTED[library];
  // Compare only the major and minor version, as numbers.
  const newer = versionsOf(library).find((version) => version.split(".", 2).join(".").localeCompare(tested, "en", { numeric: true }) > 0);
  if (!newer) return;
  const risk = `${newer} may have new ways to send statements that it doesn't fence`;
  process.emitWarning(`fenced knows ${library} up to ${tested}, and ${risk}; upgrade the fencepost package`, "FencepostWarning");
}

/**
 * Returns the versions of the library's loaded copies. Node's module cache doesn't list ES modules, so if it has no
 * copy, this returns the version that the program would import.
 */
function versionsOf(library: string): string[] {
  try {
    // Resolve modules as the program's main script does. Without a script, any name in the working directory will do.
    const modules = createRequire(resolve(process.argv[1] ?? "main"));
    const folder = join(sep, "node_modules", library, sep);
    const files = Object.keys(modules.cache).filter((file) => file.includes(folder));
    // `loaded` has the directory of each loaded copy, and `installed` those that an import could find, nearest first.
    const loaded = new Set(files.map((file) => file.slice(0, file.lastIndexOf(folder)) + folder));
    const installed = (modules.resolve.paths(library) ?? []).map((path) => join(path, library)).filter(existsSync);
    const roots = loaded.size > 0 ? [...loaded] : installed.slice(0, 1);
    return roots.map((root) => String((JSON.parse(readFileSync(join(root, "package.json"), "utf8")) as { version: unknown }).version));
  } catch {
    return []; // a bundle or a sandbox may hide the files
  }
}
