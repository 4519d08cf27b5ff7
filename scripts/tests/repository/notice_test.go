package repository

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var writeNotice = flag.Bool("notice", false, "write NOTICE anew")

const noticeHead = `The fencepost program contains the libraries below. Each list of libraries is followed by their licence.
This file is made by: go test ./scripts -run Notice -notice
`

// NOTICE has the licence of every library that is linked into the program, at the version of
// go.mod, and of no other.
func TestNoticeIsOfTheLinkedLibraries(t *testing.T) {
	want := []byte(notice(t))
	if *writeNotice {
		if err := os.WriteFile("../../../NOTICE", want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile("../../../NOTICE")
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Error("NOTICE is out of date: run 'go test ./scripts -run Notice -notice'")
	}
}

func notice(t *testing.T) string {
	t.Helper()
	modules := []string{
		goCommand(t, "linux", "env", "GOROOT") + " The Go standard library",
		"../../../httpapi/ui/static/preact HTM 3.1.1 and Preact 10.7 (in the web page)",
	}
	for _, system := range []string{"linux", "darwin", "windows"} {
		list := goCommand(t, system, "list", "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Dir}} {{.Path}} {{.Version}}{{end}}{{end}}", "../../../cmd/fencepost")
		modules = append(modules, strings.Split(list, "\n")...)
	}
	slices.Sort(modules)
	users := map[string][]string{} // of each text
	var texts []string
	for _, m := range slices.Compact(modules) {
		dir, name, ok := strings.Cut(m, " ")
		if !ok {
			continue
		}
		text := licence(t, dir)
		if users[text] == nil {
			texts = append(texts, text)
		}
		users[text] = append(users[text], name)
	}
	slices.SortFunc(texts, func(a, b string) int { return strings.Compare(users[a][0], users[b][0]) })
	out := noticeHead
	for _, text := range texts {
		out += fmt.Sprintf("\n%s\n%s\n\n%s\n", strings.Repeat("=", 80), strings.Join(users[text], "\n"), text)
	}
	return out
}

var licenceFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice)(\.(txt|md))?$`)

// licence is what a library's licence and notice files say.
func licence(t *testing.T, dir string) string {
	t.Helper()
	files, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var texts []string
	for _, f := range files {
		if licenceFile.MatchString(f.Name()) {
			b, err := os.ReadFile(filepath.Join(dir, f.Name()))
			if err != nil {
				t.Fatal(err)
			}
			texts = append(texts, strings.TrimSpace(strings.ReplaceAll(string(b), "\r\n", "\n")))
		}
	}
	if texts == nil {
		t.Errorf("%s has no licence", dir)
	}
	return strings.Join(texts, "\n\n")
}

func goCommand(t *testing.T, system string, args ...string) string {
	t.Helper()
	cmd := exec.Command("go", args...)
	cmd.Env = append(os.Environ(), "GOOS="+system, "CGO_ENABLED=0")
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go %s: %v", strings.Join(args, " "), err)
	}
	return strings.TrimSpace(string(out))
}
