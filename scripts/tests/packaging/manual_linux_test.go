//go:build suite

package packaging

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
)

// checkManual checks that an unpacked manual has all pictures, and every file that it refers to.
func checkManual(t *testing.T, manual string) {
	t.Helper()
	checked := 0
	check := func(file, target string) {
		checked++
		if _, err := os.Stat(target); err != nil || !strings.HasPrefix(target, manual) {
			t.Errorf("%s refers to %s, which is missing", file, strings.TrimPrefix(target, manual))
		}
	}
	// scripts/manual.sh turns the link to a file that it leaves out into text, so a missing picture is no dead link.
	pictures, err := os.ReadDir(filepath.Join(checkout.Root(t), "docs/pictures"))
	if err != nil {
		t.Fatal(err)
	}
	for _, picture := range pictures {
		check(manual, filepath.Join(manual, "docs/pictures", picture.Name()))
	}

	codeBlock := regexp.MustCompile("(?ms)^```.*?^```")
	link := regexp.MustCompile(`\]\(([^):\s#]+)[#)]`)
	mention := regexp.MustCompile(`\bdeploy/[\w-]+\.\w+`) // in commands and comments
	err = filepath.WalkDir(manual, func(file string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(file) != ".md" {
			return err
		}
		text := readText(t, file)
		for _, match := range link.FindAllStringSubmatch(codeBlock.ReplaceAllString(text, ""), -1) {
			check(file, filepath.Join(filepath.Dir(file), match[1]))
		}
		for _, path := range mention.FindAllString(text, -1) {
			check(file, filepath.Join(manual, path))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if checked < 500 {
		t.Errorf("the manual has only %d links", checked)
	}
}
