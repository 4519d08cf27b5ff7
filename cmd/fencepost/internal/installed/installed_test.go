package installed

import (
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
