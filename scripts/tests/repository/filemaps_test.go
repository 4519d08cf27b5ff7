package repository

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
)

func TestThePackageCommentsMapEverySourceFile(t *testing.T) {
	for _, dir := range []string{"cluster", "cluster/transport"} {
		t.Run(dir, func(t *testing.T) {
			files, err := fs.Glob(os.DirFS(filepath.Join(checkout.Root(t), dir)), "*.go")
			if err != nil {
				t.Fatal(err)
			}
			named := regexp.MustCompile(`[\w/]+\.go\b`).FindAllString(checkout.Read(t, dir+"/doc.go"), -1)
			for _, file := range files {
				if file != "doc.go" && !strings.HasSuffix(file, "_test.go") && !slices.Contains(named, file) {
					t.Errorf("doc.go omits %s", file)
				}
			}
			for _, name := range named {
				if !strings.Contains(name, "/") && !slices.Contains(files, name) {
					t.Errorf("doc.go names %s, which does not exist", name)
				}
			}
		})
	}
}
