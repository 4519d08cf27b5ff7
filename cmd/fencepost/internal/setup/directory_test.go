package setup

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"fencepost/cluster/certs"
	"fencepost/httpapi/access"
)

const year = 365 * 24 * time.Hour

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newCluster(t *testing.T, nodes ...string) Directory {
	d := Directory{Path: filepath.Join(t.TempDir(), "c"), ValidFor: year}
	must(d.Create(nodes))
	return d
}

// files has the content of each file, by its name in the directory.
func files(d Directory) map[string]string {
	all := map[string]string{}
	fs.WalkDir(os.DirFS(d.Path), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			all[name] = string(must(os.ReadFile(filepath.Join(d.Path, name))))
		}
		return err
	})
	return all
}

func put(t *testing.T, d Directory, name, text string) {
	t.Helper()
	if err := replace(filepath.Join(d.Path, name), []byte(text), secretFileMode); err != nil {
		t.Fatal(err)
	}
}

func differences(a, b map[string]string) (names []string) {
	all := maps.Clone(a)
	maps.Copy(all, b)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool { return a[name] == b[name] })
}

func isSecret(name string) bool {
	return strings.HasSuffix(name, ".key") || name == tokenFile || filepath.Base(name) == permissionsFile
}

// checkUsable opens each folder as a node does.
func checkUsable(t *testing.T, d Directory) {
	t.Helper()
	p, unlock, err := open(d.Path)
	if err != nil {
		t.Fatal(err)
	}
	unlock()
	all := files(d)
	for _, n := range p.Nodes {
		for _, use := range []string{"api", "raft"} {
			at := p.path(n.folder() + "/" + use)
			if _, err := certs.Open(certs.Files{Cert: at + ".crt", Key: at + ".key", CA: at + "-ca.crt", ClientCA: at + "-ca.crt"}, certs.Options{Host: n.Host}); err != nil {
				t.Error(err)
			}
		}
		if all[n.folder()+"/auth.yaml"] != all["auth.yaml"] || all[n.folder()+"/api-ca.crt"] != all["admin/api-ca.crt"] {
			t.Errorf("%s has other permissions or CAs", n.Name)
		}
		for _, o := range p.Nodes {
			if !strings.Contains(all[o.folder()+"/fencepost.yaml"], "https://"+n.API()) || !strings.Contains(all["admin/fencepost.yaml"], "https://"+n.API()) {
				t.Errorf("%s or the admin doesn't know %s", o.Name, n.Name)
			}
		}
	}
	if got := must(access.Load(p.path("auth.yaml"))).ByToken(strings.TrimSpace(all[tokenFile])); got != adminName {
		t.Errorf("the admin's token is that of %q", got)
	}
	for name := range all {
		if mode := must(os.Stat(p.path(name))).Mode(); isSecret(name) && mode != secretFileMode {
			t.Errorf("%s has mode %s", name, mode)
		}
	}
}

func TestFoldersHaveWhatANodeNeedsAndNoKeyOfACA(t *testing.T) {
	t.Parallel()
	d := newCluster(t, "n1=10.0.0.1", "null=db2.example.com:8001", "n3=fd00::3")
	checkUsable(t, d)
	all, owners := files(d), map[string]string{}
	for name, text := range all {
		if strings.Contains(text, "PRIVATE KEY") {
			if !strings.HasSuffix(name, ".key") || owners[text] != "" {
				t.Errorf("%s has a key, as has %q", name, owners[text])
			}
			owners[text] = name
		}
	}
	if len(owners) != 8 || all["nodes/n1/api-ca.crt"] == all["nodes/n1/raft-ca.crt"] {
		t.Errorf("want separate keys for both ports of 3 nodes, and 2 CAs: %v", slices.Sorted(maps.Values(owners)))
	}
	for name, want := range map[string]string{"n1": "http-addr: 10.0.0.1:7001", "null": "raft-addr: :8101\n  advertise-raft: db2.example.com:8101", "n3": "http-addr: '[fd00::3]:7001'"} {
		if got := all["nodes/"+name+"/fencepost.yaml"]; !strings.Contains(got, want) {
			t.Errorf("no %q in:\n%s", want, got)
		}
	}
}

// Each command is cut off after each of its steps, and repeated.
func TestInterruptedAndRepeatedCommandsLoseNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("syncs a thousand files")
	}
	t.Parallel()
	base := Directory{Path: t.TempDir(), ValidFor: year}
	for _, c := range []struct {
		name   string
		change func(*plan) error
	}{
		{"create", func(p *plan) error { return p.create(must(parseNodes([]string{"n1=10.0.0.1"}, nil))) }},
		{"add", func(p *plan) error { return p.add([]string{"10.0.0.2"}) }},
		{"move", func(p *plan) error { return p.move([]string{"n2=db2.example"}) }},
		{"remove", func(p *plan) error { return p.remove([]string{"n1"}) }},
		{"renew", func(p *plan) error { p.renew = true; return nil }},
		{"ca new", (*plan).newCA}, {"ca use", (*plan).useCA}, {"ca drop", (*plan).dropCA},
	} {
		for cut, steps := 0, 1; cut <= steps; cut++ {
			d := Directory{Path: t.TempDir(), ValidFor: year}
			for name, text := range files(base) {
				os.MkdirAll(filepath.Dir(filepath.Join(d.Path, name)), privateFolderMode)
				os.WriteFile(filepath.Join(d.Path, name), []byte(text), secretFileMode)
			}
			p, unlock, err := open(d.Path)
			if err != nil {
				t.Fatal(err)
			}
			p.certLifetime = year
			if err := p.prepare(c.change); err != nil || len(p.steps) == 0 {
				t.Fatalf("%s: %d steps, %v", c.name, len(p.steps), err)
			}
			steps = len(p.steps)
			p.steps = p.steps[:cut]
			must(0, p.apply())
			unlock()
			between := files(d)
			if _, err := d.run(c.change); err != nil {
				t.Fatalf("%s after %d of %d steps: %v", c.name, cut, steps, err)
			}
			checkUsable(t, d)
			after := files(d)
			for _, before := range []map[string]string{files(base), between} {
				for name, text := range before {
					if isSecret(name) && !slices.Contains(slices.Collect(maps.Values(after)), text) {
						t.Errorf("%s after %d steps: %s is lost", c.name, cut, name)
					}
				}
			}
			if changed := differences(between, after); cut == steps && c.name != "renew" && len(changed) > 0 {
				t.Errorf("a second %s changes %v", c.name, changed)
			}
		}
		must(base.run(c.change))
	}
}

func TestRenewKeepsKeysAndANewCAReplacesThem(t *testing.T) {
	t.Parallel()
	d := newCluster(t, "n1=10.0.0.1")
	first := files(d)
	d.ValidFor = CAValidFor
	ca := must((&plan{changes: changes{dir: d.Path}}).readCertificate("ca/raft-1.crt"))
	if r := must(d.Renew()); time.Until(r.Nodes[0].Expires) < 9*year || r.Nodes[0].Expires.After(ca.NotAfter) {
		t.Errorf("valid until %s, want as long as the CA", r.Nodes[0].Expires)
	}
	if got := differences(first, files(d)); !slices.Equal(got, []string{historyFile, "nodes/n1/api.crt", "nodes/n1/raft.crt"}) {
		t.Errorf("renew changes %v", got)
	}
	os.Remove(filepath.Join(d.Path, "ca/api-1.key")) // a lost key is a reason to replace the CA
	must(d.NewCA())
	if got := files(d)["admin/api-ca.crt"]; strings.Count(got, "BEGIN") != 2 || !strings.Contains(got, first["ca/api-1.crt"]) {
		t.Errorf("want both CAs:\n%s", got)
	}
	must(d.UseCA())
	must(d.DropCA())
	checkUsable(t, d)
	last := files(d)
	for _, use := range []string{"api", "raft"} {
		if last["nodes/n1/"+use+".key"] == first["nodes/n1/"+use+".key"] || last["nodes/n1/"+use+"-ca.crt"] != last["ca/"+use+"-2.crt"] || last["ca/"+use+"-1.crt"] != "" {
			t.Errorf("%s has its old key or CA", use)
		}
	}
}

func TestRefusedCommandsChangeNothing(t *testing.T) {
	t.Parallel()
	add := func(d Directory) (*Report, error) { return d.Add([]string{"n2=10.0.0.2"}) }
	with := func(do func(Directory, []string) (*Report, error), args ...string) func(Directory) (*Report, error) {
		return func(d Directory) (*Report, error) { return do(d, args) }
	}
	d := newCluster(t, "n1=10.0.0.1")
	good := files(d)
	for _, tt := range []struct {
		file, text string // text "": the file is deleted
		do         func(Directory) (*Report, error)
		want       string
	}{
		{"", "", with(Directory.Create, "n1=10.0.0.9"), "has a cluster already"},
		{"", "", with(Directory.Add, "n2=10.0.0.2", "N1=10.0.0.9"), "there is a node n1"},
		{"", "", with(Directory.Add, "n2=10.0.0.1"), "used twice"},
		{"", "", with(Directory.Move, "n2=10.0.0.2"), `no node "n2"`},
		{"", "", with(Directory.Remove, "n2"), `no node "n2"`},
		{"", "", with(Directory.Remove, "n1"), "would have 0"},
		{"", "", Directory.UseCA, "'fencepost init ca new' first"},
		{"ca/raft-1.key", "", add, "raft-1.key is missing"},
		{"ca/raft-1.crt", "", add, "raft-1.crt is missing"},
		{"ca/raft-1.key", good["ca/api-1.key"], Directory.Renew, "is not the key of"},
		{"nodes/n1/raft.key", "cut off", Directory.Renew, "raft.key has no PEM block: save the file as PEM, in UTF-8"},
		{"nodes/n1/raft.crt", good["nodes/n1/api.crt"], Directory.Renew, "not from a trusted CA"},
		{"nodes/n1/auth.yaml", good["auth.yaml"] + "# mine\n", add, "only a copy"},
		{"nodes/n1/fencepost.yaml", "server: [", add, "can't be updated"},
		{"auth.yaml", "", add, "auth.yaml is missing"},
		{"auth.yaml", "principals: {}", add, "node_secret"},
		{"cluster.yaml", "", with(Directory.Create, "n1=10.0.0.1"), "n1 exists"},
		{"cluster.yaml", "", add, "has no cluster"},
		{"cluster.yaml", "kind: Cluster", with(Directory.Create, "n1=10.0.0.1"), "not from 'fencepost init'"},
		{"nodes/n2/api.key", "somebody's", add, "n2 exists"},
	} {
		if tt.text != "" {
			put(t, d, tt.file, tt.text)
		} else if tt.file != "" {
			os.Remove(filepath.Join(d.Path, tt.file))
		}
		before := files(d)
		if _, err := tt.do(d); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("got %v, want %q", err, tt.want)
		}
		if changed := differences(before, files(d)); len(changed) > 0 {
			t.Errorf("%q, but %v changed", tt.want, changed)
		}
		if tt.file != "" {
			put(t, d, tt.file, good[tt.file])
		}
	}
}

func TestStepsOfReplacingTheCAHaveAnOrder(t *testing.T) {
	t.Parallel()
	d := newCluster(t, "n1=10.0.0.1")
	must(d.NewCA())
	if _, err := d.DropCA(); err == nil {
		t.Error("the CA was dropped while nodes depend on it")
	}
	must(d.UseCA())
	if _, err := d.NewCA(); err == nil {
		t.Error("a third CA was made")
	}
}

func TestAddHandsOutTheCurrentPermissionsAndKeepsSettings(t *testing.T) {
	t.Parallel()
	d := newCluster(t, "n1=10.0.0.1")
	const mine = "  memory-limit: 1GiB # a small machine\n"
	put(t, d, "nodes/n1/fencepost.yaml", strings.Replace(files(d)["nodes/n1/fencepost.yaml"], "http-addr: 10.0.0.1", "http-addr: 0.0.0.0", 1)+mine)
	put(t, d, "auth.yaml", files(d)["auth.yaml"]+"  web:\n    certificate: web\n")
	put(t, d, "nodes/n1/api.key.123.partial", "of a killed command")
	must(d.Add([]string{"n2=10.0.0.2"}))
	checkUsable(t, d)
	all := files(d)
	if got := all["nodes/n1/fencepost.yaml"]; !strings.Contains(got, mine) || !strings.Contains(got, "0.0.0.0:7001") || !strings.Contains(got, "expect: 2") {
		t.Errorf("got:\n%s", got)
	}
	if !strings.Contains(all["nodes/n2/auth.yaml"], "certificate: web") || all["nodes/n1/api.key.123.partial"] != "" {
		t.Error("n2 has old permissions, or a temporary file is left")
	}
}

func TestCommandsAtTheSameTimeTakeTurns(t *testing.T) {
	t.Parallel()
	d := Directory{Path: filepath.Join(t.TempDir(), "c"), ValidFor: year}
	var wg sync.WaitGroup
	for _, node := range []string{"a=10.0.0.2", "b=10.0.0.3"} {
		wg.Go(func() { must(d.Create([]string{"n1=10.0.0.1"})); must(d.Add([]string{node})) })
	}
	wg.Wait()
	checkUsable(t, d)
	if got := must(d.Create(nil)).Nodes; len(got) != 3 {
		t.Errorf("got %v", got)
	}
}
