// A new release of pg or knex could send statements past the hooks, and no check can find that.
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
  const newer = versionsOf(library).find((version) => version.split(".", 2).join(".").localeCompare(tested, "en", { numeric: true }) > 0);
  if (!newer) return;
  const risk = `${newer} may have new ways to send statements that it doesn't fence`;
  process.emitWarning(`fenced knows ${library} up to ${tested}, and ${risk}; upgrade the fencepost package`, "FencepostWarning");
}

/** Reads the versions of the loaded copies. Node lists no ES modules, so it falls back to the copy that the program would import. */
function versionsOf(library: string): string[] {
  try {
    const modules = createRequire(resolve(process.argv[1] ?? "main"));
    const folder = join(sep, "node_modules", library, sep);
    const files = Object.keys(modules.cache).filter((file) => file.includes(folder));
    const loaded = new Set(files.map((file) => file.slice(0, file.lastIndexOf(folder)) + folder));
    const installed = (modules.resolve.paths(library) ?? []).map((path) => join(path, library)).filter(existsSync);
    const roots = loaded.size > 0 ? [...loaded] : installed.slice(0, 1);
    return roots.map((root) => String((JSON.parse(readFileSync(join(root, "package.json"), "utf8")) as { version: unknown }).version));
  } catch {
    return []; // a bundle or a sandbox may hide the files
  }
}
