// Package notice makes the file NOTICE: the licence of every library that is linked into the
// program, at the version of go.mod, and of no other.
package notice

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Path is where the text belongs, from the top of the repository.
const Path = "NOTICE"

const head = `The fencepost program contains the libraries below. Each list of libraries is followed by their licence.
This file is made by: make docs
`

// Text makes the notice of the repository whose top is the working directory.
func Text() (string, error) {
	libraries, err := linkedLibraries()
	if err != nil {
		return "", err
	}
	users := map[string][]string{} // of each text
	var texts []string
	for _, library := range libraries {
		name, dir, ok := strings.Cut(library, "\t")
		if !ok {
			continue
		}
		text, err := licence(dir)
		if err != nil {
			return "", err
		}
		if users[text] == nil {
			texts = append(texts, text)
		}
		users[text] = append(users[text], name)
	}
	slices.SortFunc(texts, func(a, b string) int { return strings.Compare(users[a][0], users[b][0]) })
	out := head
	for _, text := range texts {
		out += fmt.Sprintf("\n%s\n%s\n\n%s\n", strings.Repeat("=", 80), strings.Join(users[text], "\n"), text)
	}
	return out, nil
}

// linkedLibraries lists the libraries of all systems. Each is its name, a tab, and its directory.
func linkedLibraries() ([]string, error) {
	goRoot, err := goCommand("linux", "env", "GOROOT")
	if err != nil {
		return nil, err
	}
	libraries := []string{
		"The Go standard library\t" + goRoot,
		"HTM 3.1.1 and Preact 10.7 (in the web page)\t./httpapi/ui/static/preact",
	}
	for _, system := range []string{"linux", "darwin", "windows"} {
		list, err := goCommand(system, "list", "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}}\t{{.Dir}}{{end}}{{end}}", "./cmd/fencepost")
		if err != nil {
			return nil, err
		}
		libraries = append(libraries, strings.Split(list, "\n")...)
	}
	slices.Sort(libraries)
	return slices.Compact(libraries), nil
}

var licenceFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice)(\.(txt|md))?$`)

// licence is what a library's licence and notice files say.
func licence(dir string) (string, error) {
	files, err := os.ReadDir(dir)
	if err != nil {
		return "", err
	}
	var texts []string
	for _, f := range files {
		if licenceFile.MatchString(f.Name()) {
			b, err := os.ReadFile(filepath.Join(dir, f.Name()))
			if err != nil {
				return "", err
			}
			texts = append(texts, strings.TrimSpace(strings.ReplaceAll(string(b), "\r\n", "\n")))
		}
	}
	if texts == nil {
		return "", fmt.Errorf("%s has no licence", dir)
	}
	return strings.Join(texts, "\n\n"), nil
}

func goCommand(system string, args ...string) (string, error) {
	cmd := exec.Command("go", args...)
	cmd.Env = append(os.Environ(), "GOOS="+system, "CGO_ENABLED=0")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w", strings.Join(args, " "), err)
	}
	return strings.TrimSpace(string(out)), nil
}
