package pgfence

import (
	"os"
	"path/filepath"
	"testing"
)

func TestARepeatedServiceKeyIsHarmlessIfTheURLOverridesIt(t *testing.T) {
	file := filepath.Join(t.TempDir(), "services")
	if err := os.WriteFile(file, []byte("[jobs]\ndbname=a\ndbname=b\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PGSERVICEFILE", file)
	for url, accepted := range map[string]bool{
		"postgres:///shop?service=jobs": true,
		"service=jobs dbname=shop":      true,
		"postgres://db/?service=jobs":   false,
	} {
		if err := checkService(url); (err == nil) != accepted {
			t.Errorf("%s: %v", url, err)
		}
	}
}
