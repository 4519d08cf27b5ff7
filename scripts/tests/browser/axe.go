package browser

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"

	"fencepost/scripts/testkit/testtools"
)

// Barriers are what axe-core finds that keeps people from using the page as it is now.
func (p *Page) Barriers() (found []string) {
	p.b.t.Helper()
	testtools.Need(p.b.t, "npm")
	axe, err := axeScript()
	if err != nil {
		p.b.t.Fatal(err)
	}
	p.Must(axe+"; undefined", nil)
	p.Must(`axe.run().then(r => r.violations.flatMap(v => v.nodes.map(n => v.id + ': ' + v.help + ': ' + n.html + ': ' + n.failureSummary)))`, &found)
	return found
}

// axeScript is a variable so that all tests share one installation.
var axeScript = sync.OnceValues(installAxe)

// installAxe gets the version of axe-core that axe/package-lock.json pins, and returns its script.
func installAxe() (string, error) {
	dir, err := os.MkdirTemp("", "fencepost-axe")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	if err := os.CopyFS(dir, os.DirFS("axe")); err != nil {
		return "", err
	}
	npm := exec.Command("npm", "ci", "--include=dev", "--prefer-offline", "--ignore-scripts")
	npm.Dir = dir
	if out, err := npm.CombinedOutput(); err != nil {
		return "", fmt.Errorf("installing axe-core: %w\n%s", err, out)
	}
	script, err := os.ReadFile(filepath.Join(dir, "node_modules/axe-core/axe.min.js"))
	return string(script), err
}
