package installed

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAContainerKeepsToTheDataOnItsVolume(t *testing.T) {
	volume := t.TempDir()
	start := Start{Name: "n1", DataDir: t.TempDir()}
	if err := start.checkImage(volume); err != nil {
		t.Errorf("with an empty volume: %v", err)
	}
	identity := `{"version": 2, "name": "n1", "id": "n1-1", "cluster_id": "c1"}`
	if err := os.WriteFile(filepath.Join(volume, "node.json"), []byte(identity), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := start.checkImage(volume); err == nil || !strings.Contains(err.Error(), "--data-dir "+volume) {
		t.Errorf("got %v, want a refusal that names the volume", err)
	}
	for _, harmless := range []Start{{Name: "n1", DataDir: volume}, {Name: "n2", DataDir: start.DataDir}} {
		if err := harmless.checkImage(volume); err != nil {
			t.Errorf("%+v: %v", harmless, err)
		}
	}
}

func TestAnEmptyStartBesideTheNodesDataIsRefused(t *testing.T) {
	const member = `{"version": 2, "name": "n1", "id": "n1-1", "cluster_id": "c1"}`
	for _, tt := range []struct {
		name, node, config string
		files              map[string]string
		refused            bool
	}{
		{"the installed configuration", "n1", "etc", map[string]string{"lib/node.json": member}, true},
		{"the default name", "", "etc", map[string]string{"lib/node.json": member}, true},
		{"a name that only the unit gives", "", "etc", map[string]string{"lib/node.json": strings.ReplaceAll(member, "n1", "locks")}, true},
		{"no name, and another configuration", "", "other", map[string]string{"lib/node.json": strings.ReplaceAll(member, "n1", "locks")}, false},
		{"an emptied identity", "n1", "etc", map[string]string{"lib/node.json": "", "lib/raft.db": ""}, true},
		{"after a start without a cluster", "n1", "etc", map[string]string{"lib/node.json": member, "data/node.json": strings.Replace(member, "c1", "", 1)}, true},
		{"another configuration", "n1", "other", map[string]string{"lib/node.json": member}, false},
		{"another name", "n2", "etc", map[string]string{"lib/node.json": member}, false},
		{"its own data", "n1", "etc", map[string]string{"lib/node.json": member, "data/node.json": member}, false},
		{"no member", "n1", "etc", map[string]string{"lib/node.json": strings.Replace(member, "c1", "", 1)}, false},
		{"no data", "n1", "etc", map[string]string{}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			tt.files["etc"] = ""
			tt.files["other"] = ""
			for path, text := range tt.files {
				if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
					t.Fatal(err)
				}
			}

			err := Start{Name: tt.node, Config: tt.config, DataDir: "data"}.checkUsualPaths("etc", "lib")

			if refused := err != nil; refused != tt.refused {
				t.Errorf("got %v, want a refusal: %t", err, tt.refused)
			}
		})
	}
}
