//go:build suite

package systemd

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testdocs"
)

// initFolder is where the first node of a site keeps what 'fencepost init' wrote.
const initFolder = "/root/fencepost-cluster"

// A site is a cluster whose nodes run the package's unit. Its first node is also the operator's machine.
type site struct {
	*lab
	nodes []*machine
}

// newSite boots machines and installs a version on them.
func newSite(t *testing.T, v version, count int) *site {
	t.Helper()
	s := &site{lab: newLab(t)}
	for number := 1; number <= count; number++ {
		m := s.node(number)
		m.install(v)
		s.nodes = append(s.nodes, m)
	}
	return s
}

// startSite returns a running cluster of the current version, with TLS and permissions.
func startSite(t *testing.T, count int, initFlags ...string) *site {
	t.Helper()
	s := newSite(t, current, count)
	s.runInit(initFlags...)
	s.enable()
	return s
}

func (s *site) runInit(flags ...string) {
	s.t.Helper()
	command := "fencepost init " + strings.Join(flags, " ")
	for _, m := range s.nodes {
		command += " " + m.name + "=" + m.address
	}
	s.nodes[0].run(command)
	s.copyFolders()
}

// copyFolders installs each node's folder by hand, which works with every version.
func (s *site) copyFolders() {
	s.t.Helper()
	for _, m := range s.nodes {
		s.nodes[0].copyTo(m, initFolder+"/nodes/"+m.name, "/root/folder")
		m.run("install -o fencepost -m 600 folder/* /etc/fencepost/; rm -r folder")
	}
}

func (s *site) enable() {
	s.t.Helper()
	for _, m := range s.nodes {
		m.run("systemctl enable --now fencepost")
	}
	s.awaitHealthy()
}

func (s *site) awaitHealthy() {
	s.t.Helper()
	s.await(fmt.Sprintf("grep 'OK: %d of %[1]d' <<<$(fencepost cluster status)", len(s.nodes)))
}

const asAdmin = "cd " + initFolder + "; export FENCEPOST_CONFIG=$PWD/admin/fencepost.yaml FENCEPOST_TIMEOUT=2m\n"

// run runs a script in the init folder, where fencepost acts as the principal admin.
func (s *site) run(script string) string {
	s.t.Helper()
	return s.nodes[0].run(asAdmin + script)
}

// await repeats such a script until it succeeds.
func (s *site) await(script string) string {
	s.t.Helper()
	return s.nodes[0].await(asAdmin + script)
}

// awaitLease waits until the lease's JSON has this field, such as `"held":true`.
func (s *site) awaitLease(name, field string) {
	s.t.Helper()
	s.await(fmt.Sprintf(`lease=$(fencepost leases %s -o json | tr -d ' \n'); echo "$lease"; grep -E '%s[,}]' <<<"$lease"`, name, field))
}

// addPrincipal runs a page's 'fencepost auth add' command, and waits until all nodes accept the new auth token.
func (s *site) addPrincipal(page string) {
	s.t.Helper()
	s.run(excerpt(s.t, page, `(?m)^\$ (fencepost auth add .*)$`))
	s.copyFolders()
	s.await("fencepost auth wait")
}

// copyTo copies a file or a directory to another machine.
func (m *machine) copyTo(other *machine, from, to string) {
	m.t.Helper()
	if out, err := exec.Command("cp", "-rT", m.root+from, other.root+to).CombinedOutput(); err != nil {
		m.t.Fatalf("copying %s to %s: %v: %s", from, other.name, err, out)
	}
}

// want fails the test unless the script succeeds with this output.
func (m *machine) want(script, want string) {
	m.t.Helper()
	if got := m.run(script); got != want {
		m.t.Fatalf("%s: %s\n got: %q\nwant: %q", m.name, script, got, want)
	}
}

// excerpt returns the group of the pattern's first match in a file of the repository.
func excerpt(t *testing.T, file, pattern string) string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(checkout.Read(t, file))
	if match == nil {
		t.Fatalf("%s has no match of %s", file, pattern)
	}
	return match[1]
}

// blockAfter returns the first code block that follows a text on a page.
func blockAfter(t *testing.T, page, text string) string {
	t.Helper()
	for _, block := range testdocs.Blocks(t, page, "", "") {
		if strings.Contains(block.Intro, text) {
			return block.Text
		}
	}
	t.Fatalf("%s has no code block after %q", page, text)
	return ""
}

// commandsAfter returns the commands behind this prompt in such a block, as a script.
func commandsAfter(t *testing.T, page, text, prompt string) string {
	t.Helper()
	var script string
	for line := range strings.Lines(blockAfter(t, page, text)) {
		if command, ok := strings.CutPrefix(line, prompt+" "); ok || strings.HasSuffix(script, "&&\n") {
			script += command
		}
	}
	if script == "" {
		t.Fatalf("%s has no command with the prompt %q after %q", page, prompt, text)
	}
	return script
}
