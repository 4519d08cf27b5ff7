package repository

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
)

// layers says which packages of this module those below a directory may import, beside
// their own, with all that is below these. A package belongs to the longest directory that it is in.
var layers = map[string][]string{
	"fsm": {},

	"cluster/internal/await":    {},
	"cluster/internal/filelock": {},
	"cluster/internal/latency":  {},
	"cluster/internal/logcheck": {},
	"cluster/internal/pipeline": {"cluster/internal/await"},

	"cluster/internal/election":  {"cluster/internal/await"},
	"cluster/internal/gate":      {"fsm"},
	"cluster/internal/history":   {"cluster/datadir", "cluster/internal/await", "fsm", "internal/noroom"},
	"cluster/internal/leasetime": {"fsm"},
	"cluster/internal/logpace":   {},
	"cluster/internal/machine":   {"cluster/feed", "cluster/internal/await", "cluster/internal/history", "cluster/internal/leasetime", "fsm"},

	"cluster/internal/lifecycle":  {"cluster/internal/election", "cluster/datadir", "cluster/storage", "cluster/transport"},
	"cluster/internal/disk":       {"cluster/internal/await", "cluster/internal/lifecycle", "cluster/internal/logpace"},
	"cluster/internal/compaction": {"cluster/internal/await", "cluster/internal/lifecycle", "cluster/internal/machine", "fsm"},
	"cluster/internal/quota":      {"cluster/internal/await", "cluster/internal/machine", "cluster/backup", "fsm"},
	"cluster/internal/restore":    {"cluster/internal/await", "cluster/internal/gate", "cluster/internal/lifecycle", "cluster/internal/machine", "cluster/internal/quota", "cluster/backup", "cluster/datadir", "fsm"},
	"cluster/internal/copies":     {"cluster/internal/await", "cluster/internal/lifecycle", "cluster/internal/machine", "cluster/datadir", "cluster/transport", "fsm", "internal/peers"},
	"cluster/internal/leadrule":   {"cluster/internal/copies", "cluster/internal/election", "cluster/internal/lifecycle", "cluster/internal/machine", "cluster/storage", "cluster/transport", "internal/noroom", "internal/peers"},

	"cluster/datadir":   {"cluster/internal/filelock"},
	"cluster/certs":     {"internal/hangup", "internal/keyfile"},
	"cluster/transport": {"cluster/internal/await", "cluster/internal/latency", "cluster/internal/pipeline", "cluster/certs"},
	"cluster/storage":   {"cluster/internal/await", "cluster/internal/filelock", "cluster/internal/latency", "cluster/internal/logcheck", "cluster/datadir", "fsm", "internal/noroom"},
	"cluster/backup":    {"fsm", "internal/noroom"},
	"cluster/recovery":  {"cluster/storage", "cluster/datadir", "fsm"},
	"cluster/feed":      {"cluster/internal/await", "fsm"},
	"cluster/mirror":    {"cluster/feed", "fsm"},
	"cluster":           {"cluster", "fsm", "internal/noroom", "internal/peers"},

	"httpapi/wire":                {},
	"httpapi/access":              {"cluster/certs", "cluster/datadir", "fsm", "internal/yamlindent"},
	"httpapi/internal/connection": {"cluster/certs", "cluster/datadir", "internal/hangup"},
	"httpapi/internal/multiplex":  {"httpapi/internal/admission", "httpapi/wire"},
	"httpapi/internal/trunk":      {"httpapi/internal/connection", "httpapi/internal/multiplex", "httpapi/internal/problem", "httpapi/wire", "internal/hangup"},
	"httpapi/internal/problem":    {"httpapi/wire", "cluster"},
	"httpapi/internal/admission":  {"httpapi/internal/problem", "httpapi/wire", "cluster"},
	"httpapi/internal/document":   {"httpapi/internal/admission", "httpapi/internal/problem", "httpapi/wire"},
	"httpapi/internal/forward":    {"internal/peers", "httpapi/internal/trunk", "httpapi/internal/connection", "httpapi/internal/document", "httpapi/internal/admission", "httpapi/internal/problem", "httpapi/access", "httpapi/wire", "cluster", "fsm"},
	"httpapi/internal/service":    {"httpapi/internal/document", "httpapi/internal/admission", "httpapi/internal/problem", "httpapi/access", "httpapi/wire", "cluster", "fsm"},
	"httpapi/internal/terraform":  {"httpapi/internal/service", "httpapi/internal/document", "httpapi/internal/problem", "httpapi/access", "httpapi/wire", "fsm"}, // the cluster only through service
	"httpapi/internal/past":       {"httpapi/internal/service", "httpapi/internal/problem", "httpapi/wire", "cluster", "fsm"},
	"httpapi":                     {"httpapi", "cluster", "fsm"},

	"httpapi/internal/apidocs":         {"httpapi", "cluster", "fsm", "scripts"},
	"cmd/fencepost/internal/reference": {"cmd", "scripts"},

	"client/internal/background":  {},
	"client/internal/clock":       {},
	"client/internal/retry":       {"internal/causes"},
	"client/internal/flatjson":    {},
	"client/internal/credentials": {"internal/keyfile"},
	"client/internal/events":      {"httpapi/wire"},
	"client/internal/idempotency": {"httpapi/wire"},
	"client/internal/transport":   {"client/internal/clock", "client/internal/credentials"},
	"client/internal/stream":      {"client/internal/clock", "client/internal/credentials", "client/internal/retry", "httpapi/wire"},
	"client/internal/endpoints":   {"client/internal/clock", "client/internal/stream", "client/internal/transport", "client/internal/retry", "client/internal/background", "httpapi/wire", "internal/endpointlist"},
	"client":                      {"client", "httpapi/wire", "internal/causes", "internal/endpointlist", "internal/rundetails"},
	"client/internal/call": {
		"client/internal/endpoints", "client/internal/stream", "client/internal/transport", "client/internal/idempotency", "client/internal/flatjson",
		"client/internal/credentials", "client/internal/retry", "client/internal/clock", "client/internal/background", "httpapi/wire", "internal/causes", "internal/endpointlist",
	},

	"internal/causes":  {},
	"internal/fencing": {},
	"internal/hangup":  {},
	"internal/keyfile": {},
	"internal/noroom":  {},
	"internal/peers":   {"cluster/certs", "httpapi/wire"},

	"internal/yamlindent":   {},
	"internal/rundetails":   {},
	"internal/endpointlist": {},

	"examples": {"client"},

	"guard":   {"internal/fencing"},
	"cmd":     {"cmd/fencepost/internal/reference", "httpapi/wire", "httpapi", "cluster", "fsm", "client", "guard", "internal/causes", "internal/endpointlist", "internal/keyfile", "internal/noroom", "internal/rundetails", "internal/yamlindent"},
	"scripts": {"httpapi/wire", "httpapi", "cluster", "fsm", "client", "guard"},
}

// generators make the documentation. Go's rule for internal packages keeps them beside the product.
var generators = []string{"httpapi/internal/apidocs", "cmd/fencepost/internal/reference"}

// These run inside other people's programs, and bring no third party's code with them. Only the program links internal/hangup and internal/yamlindent.
var standardLibraryOnly = map[string]bool{"client": true, "guard": true, "internal": true}

// These serve any way in.
var withoutHTTP = map[string]bool{"httpapi/internal/service": true, "httpapi/internal/admission": true, "httpapi/internal/terraform": true, "httpapi/internal/past": true}

// Lower layers never import higher ones, and the product never imports the tools in scripts/.
// Test files are free: they use the tools, and Go itself refuses a cycle.
func TestImportsPointOneWay(t *testing.T) {
	module := moduleName(t)
	checked := map[string]bool{}
	root := checkout.Root(t)
	err := filepath.WalkDir(root, func(file string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && file != root {
			if _, err := os.Stat(filepath.Join(file, "go.mod")); err == nil || d.Name()[0] == '.' || d.Name() == "node_modules" {
				return filepath.SkipDir // another module, or no sources
			}
		}
		if !strings.HasSuffix(file, ".go") || strings.HasSuffix(file, "_test.go") {
			return nil
		}
		from := layerOf(filepath.ToSlash(strings.TrimPrefix(file, root+string(filepath.Separator))))
		if from == "" {
			t.Errorf("%s is in no layer: add its directory to layers, and to docs/internals/architecture.md", file)
			return nil
		}
		checked[from] = true
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		for _, i := range f.Imports {
			name, err := strconv.Unquote(i.Path.Value)
			if err != nil {
				return err
			}
			if !mayImport(from, name, module) {
				t.Errorf("%s imports %s, which %s must not", file, name, from)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for layer := range layers {
		if !checked[layer] {
			t.Errorf("no file is in layer %s", layer)
		}
	}
}

func TestTheProgramLinksNoToolAndNoGenerator(t *testing.T) {
	module := moduleName(t)
	out, err := exec.Command("go", "list", "-deps", module+"/cmd/fencepost").Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range append([]string{"scripts"}, generators...) {
		if strings.Contains(string(out), module+"/"+dir) {
			t.Errorf("the program links %s", dir)
		}
	}
}

func mayImport(from, name, module string) bool {
	ours, ok := strings.CutPrefix(name, module+"/")
	if withoutHTTP[from] && strings.HasPrefix(name, "net/http") {
		return false
	}
	if !ok {
		first, _, _ := strings.Cut(name, "/")
		top, _, _ := strings.Cut(from, "/")
		return !standardLibraryOnly[top] || from == "internal/hangup" || from == "internal/yamlindent" || !strings.Contains(first, ".")
	}
	to := layerOf(ours + "/")
	return to == from || slices.ContainsFunc(layers[from], func(l string) bool { return to == l || strings.HasPrefix(to, l+"/") })
}

// layerOf is the layer of a file or directory, or "".
func layerOf(name string) string {
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		if _, ok := layers[dir]; ok {
			return dir
		}
	}
	return ""
}

func moduleName(t *testing.T) string {
	t.Helper()
	first, _, _ := strings.Cut(checkout.Read(t, "go.mod"), "\n")
	return strings.TrimPrefix(first, "module ")
}
