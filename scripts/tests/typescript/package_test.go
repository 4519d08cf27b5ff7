//go:build suite && linux

package typescript

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/clienttest"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.Main(m) }

// starts prints the outcome of each start, for Shell.OnceAgreesWithGo.
const starts = `
import { readFileSync } from "node:fs";
import { Client } from "fencepost";
const client = new Client();
for (const line of readFileSync("starts", "utf8").split("\n")) {
  const [name, start] = JSON.parse(line);
  Date.now = () => Date.parse(start.Now);
  const when = start.Value ? { for: start.Value } : { perMs: start.Seconds * 1000, zone: start.Zone };
  await client.once(name, { ...when, ttlMs: 600_000 }, () => {}).then(
    ({ ran, run }) => console.log("%s %s", ran, run.value ?? Date.parse(run.period) / 1000),
    ({ message }) => console.log(message.includes("in the future") ? "future" : message.includes("can't tell") ? "forgotten" : message),
  );
}`

// importAll writes a module that imports every subpath that the package exports.
const importAll = `
const paths = Object.keys(require("./node_modules/fencepost/package.json").exports);
fs.writeFileSync("all.ts", paths.map((path) => 'export * from "fencepost' + path.slice(1) + '";').join(""));`

// importEach writes an ES module and a CommonJS module for each subpath, and prints their names.
const importEach = `
for (const [index, path] of Object.keys(require("./node_modules/fencepost/package.json").exports).entries()) {
  for (const file of [index + ".mts", index + ".cts"]) {
    fs.writeFileSync(file, 'export * from "fencepost' + path.slice(1) + '";');
    console.log(file);
  }
}`

// withNodeTypes compiles only if the package uses Node's types in a project that loads them.
const withNodeTypes = `
import type { ClientOptions, Entry } from "fencepost";
export const text = (entry: Entry): string => entry.value.toString("hex");
// @ts-expect-error: it is a Buffer
export const wrong = (entry: Entry): string => entry.value;
// @ts-expect-error: TLS has no such option
export const options: ClientOptions = { tls: { unknown: true } };`

// withoutNodeTypes compiles only if the package leaves the globals of the DOM alone.
const withoutNodeTypes = `
import "./all.js";
export const timer: number = setTimeout(() => {});`

// olderTypeScript is a compiler that users may still have. With module commonjs, it ignores a package's exports.
const olderTypeScript = "typescript@5.9.3"

func TestThePackage(t *testing.T) {
	built := clienttest.NewShell(t)
	built.Dir = Build(t, "../../..")
	built.Run("sh", "-c", "rm -r dist && npm pack && mv fencepost-*.tgz package.tgz")
	olderCompiler := installCompiler(t, olderTypeScript)

	// install makes a user's project, which must get the client and nothing else.
	install := func(t *testing.T) *clienttest.Shell {
		t.Parallel()
		s := clienttest.NewShell(t)
		s.Write("package.json", `{"type": "module"}`)
		s.Run("npm", "install", "--offline", "--no-audit", "--no-fund", "--no-update-notifier", built.Dir+"/package.tgz")
		s.Expect("fencepost", "ls", "node_modules")
		return s
	}

	t.Run("the page's examples", func(t *testing.T) {
		s := install(t)
		linkModules(t, built, s, "pg", "@types")
		s.WriteExamples("docs/guide/typescript.md", "ts", "pay.ts", "report.ts")
		s.Write("required.cts", `
			import fencepost = require("fencepost");
			// @ts-expect-error: the package has types
			const unused: fencepost.Code = "no_such_code";
			void import("fencepost").then((imported) => console.log(imported.RefusedError === fencepost.RefusedError));`)
		s.Run(built.Dir+"/node_modules/.bin/tsc", "--strict", "--module", "nodenext", "--lib", "es2022", "--types", "node", "pay.ts", "report.ts", "required.cts")

		s.BesideARival(map[string][]string{"payroll": {"node", "pay.js"}, "report": {"node", "report.js"}})
		s.Env = append(s.Env, clusterVariables(t, nodes.Config{TLS: true, Permissions: true})...)
		s.Pay("node", "pay.js")
		s.Expect("put done", "node", "report.js")
		s.Expect("true", "node", "required.cjs")
	})

	t.Run("the mirror guide's example", func(t *testing.T) {
		s := install(t)
		linkModules(t, built, s, "@types")
		s.WriteExamples("docs/guide/mirror.md", "ts", "replica.ts")
		s.Run(built.Dir+"/node_modules/.bin/tsc", "--strict", "--module", "nodenext", "--lib", "es2022", "--types", "node", "replica.ts")
		s.Env = append(s.Env, clusterVariables(t, nodes.Config{TLS: true, Permissions: true})...)
		s.Run("sh", "-c", `node replica.js a:80 > out & trap "kill $!" EXIT
			until grep -q "leader: 'a:80'" out && grep -q "Set(1) { 'a:80' }" out; do kill -0 $! && sleep 0.1 || exit 1; done`)
	})

	t.Run("the testing guide's example", func(t *testing.T) {
		s := install(t)
		s.Env = append(s.Env, "FENCEPOST_BIN="+testtools.Program(t))
		s.Write("report.test.ts", checkout.Read(t, "scripts/tests/typescript/testdata/report.test.ts"))
		s.Run(built.Dir+"/node_modules/.bin/tsc", "--strict", "--skipLibCheck", "--module", "nodenext", "--lib", "es2022",
			"--typeRoots", built.Dir+"/node_modules/@types", "--types", "node", "report.test.ts")
		if out := s.Run("node", "--test", "--test-reporter=tap", "report.test.js"); !strings.Contains(out, "# pass 2") {
			t.Errorf("got:\n%s", out)
		}
	})

	t.Run("every subpath has types with module commonjs", func(t *testing.T) {
		s := install(t)
		s.Write("package.json", `{}`)
		s.Run("node", "--eval", importAll)
		s.Run(olderCompiler, "--strict", "--skipLibCheck", "--module", "commonjs", "--target", "es2022", "--lib", "es2022", "all.ts")
		s.Expect("function", "node", "--print", `typeof require("./all.js").fenced`)
	})

	t.Run("the declarations compile for ES2020", func(t *testing.T) {
		s := install(t)
		linkModules(t, built, s, "@types")
		modules := strings.Fields(s.Run("node", "--eval", importEach))
		s.Write("node.ts", withNodeTypes)
		tsc := []string{olderCompiler, "--noEmit", "--strict", "--module", "nodenext", "--target", "es2020", "node.ts"}
		s.Run(append(tsc, modules...)...)
	})

	t.Run("the declarations compile with the newest TypeScript", func(t *testing.T) {
		s := install(t)
		linkModules(t, built, s, "@types")
		tsc := built.Dir + "/node_modules/.bin/tsc"
		// One at a time, so that no subpath relies on what another one loads.
		for module := range strings.FieldsSeq(s.Run("node", "--eval", importEach)) {
			s.Run(tsc, "--module", "nodenext", module)
		}
		s.Write("node.ts", withNodeTypes)
		s.Run(tsc, "--module", "nodenext", "--types", "node", "node.ts")
		s.Run("node", "--eval", importAll)
		s.Write("dom.ts", withoutNodeTypes)
		s.Run(tsc, "--module", "nodenext", "dom.ts")
	})

	t.Run("once agrees with Go", func(t *testing.T) {
		install(t).OnceAgreesWithGo("node", "--input-type=module", "--eval", starts)
	})
}

// linkModules gives a project packages that another one has installed.
func linkModules(t *testing.T, from, to *clienttest.Shell, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := os.Symlink(filepath.Join(from.Dir, "node_modules", name), filepath.Join(to.Dir, "node_modules", name)); err != nil {
			t.Fatal(err)
		}
	}
}

// installCompiler returns the path of a release's tsc. It uses no Shell, which would hide the user's registry and cache from npm.
func installCompiler(t *testing.T, release string) string {
	t.Helper()
	dir := t.TempDir()
	npm := exec.CommandContext(t.Context(), "npm", "install", "--prefix", dir, "--ignore-scripts", "--prefer-offline",
		"--no-audit", "--no-fund", "--no-update-notifier", release)
	if out, err := npm.CombinedOutput(); err != nil {
		t.Fatalf("installing %s: %v\n%s", release, err, out)
	}
	return filepath.Join(dir, "node_modules/.bin/tsc")
}

// clusterVariables starts a cluster, and returns the environment variables that lead a client to it.
func clusterVariables(t *testing.T, config nodes.Config) (variables []string) {
	config.Program, config.Flags = testtools.Program(t), nodes.StableFlags()
	for _, v := range nodes.Start(t, config).ClientEnv() {
		if strings.HasPrefix(v, "FENCEPOST_") {
			variables = append(variables, v)
		}
	}
	return variables
}
