package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestEveryUseOfShortIsFound(t *testing.T) {
	const tests = "package p; func TestA() { a() }; func TestB() { serve(b{}) }; func TestQuick() {}"
	for name, tt := range map[string]struct {
		file, source, want string
		refused            bool
	}{
		"none":           {file: "x_test.go", source: "func a() {} // testing.Short()"},
		"direct":         {file: "x_test.go", source: "func FuzzC() { testing.Short() }", want: "^(FuzzC)$"},
		"helpers":        {file: "x_test.go", source: "func a() { a(); x.m() }; func (c) m() { testing.Short() }", want: "^(TestA)$"},
		"variable":       {file: "x_test.go", source: "var a = testing.Short", want: "^(TestA)$"},
		"interface":      {file: "x_test.go", source: "func (*b) Read() { a() }; func a() { testing.Short() }", want: "^(TestA|TestB)$"},
		"TestMain":       {file: "x_test.go", source: "func TestMain() { testing.Short() }", want: "."},
		"not a test":     {file: "x.go", source: "func Long() { testing.Short() }", refused: true},
		"a syntax error": {file: "x_test.go", source: "func {", refused: true},
	} {
		dir := t.TempDir()
		for file, source := range map[string]string{"p_test.go": tests, tt.file: "package p; " + tt.source} {
			if err := os.WriteFile(filepath.Join(dir, file), []byte(source), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := longTests(dir); got != tt.want || (err != nil) != tt.refused {
			t.Errorf("%s: got %q, %v; want %q, refused %v", name, got, err, tt.want, tt.refused)
		}
	}
}
