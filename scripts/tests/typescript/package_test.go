//go:build suite && linux

package typescript

import (
	"os"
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

func TestThePackage(t *testing.T) {
	built := clienttest.NewShell(t)
	built.Dir = Build(t, "../../..")
	built.Run("sh", "-c", "rm -r dist && npm pack && mv fencepost-*.tgz package.tgz")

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
		for _, name := range []string{"pg", "@types"} {
			if err := os.Symlink(filepath.Join(built.Dir, "node_modules", name), filepath.Join(s.Dir, "node_modules", name)); err != nil {
				t.Fatal(err)
			}
		}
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
		s.Run(built.Dir+"/node_modules/.bin/tsc", "--strict", "--skipLibCheck", "--module", "commonjs", "--target", "es2022", "--lib", "es2022", "all.ts")
		s.Expect("function", "node", "--print", `typeof require("./all.js").fenced`)
	})

	t.Run("once agrees with Go", func(t *testing.T) {
		install(t).OnceAgreesWithGo("node", "--input-type=module", "--eval", starts)
	})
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
