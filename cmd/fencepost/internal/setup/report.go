package setup

import (
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"fencepost/cmd/fencepost/internal/display"
	"fencepost/internal/yamlindent"
)

// expiresSoon is how long before a certificate's expiry init warns about it. Running nodes use the same period for
// their own warnings.
const expiresSoon = 30 * 24 * time.Hour

// A Report describes the cluster directory after a subcommand, for output to the user.
type Report struct {
	Nodes       []NodeReport `json:"nodes"`
	AdminConfig string       `json:"admin_config"` // the path of the admin's configuration file
	Permissions string       `json:"permissions"`  // the path of the original auth.yaml
	ExtraNames  []string     `json:"extra_names,omitempty"`
	Next        string       `json:"next"` // what the operator has to do now
	Warnings    []string     `json:"-"`
}

// A NodeReport describes one node's folder.
type NodeReport struct {
	Name    string    `json:"name"`
	URL     string    `json:"url"`
	Raft    string    `json:"raft_addr"`
	Folder  string    `json:"folder"`
	Expires time.Time `json:"certificates_expire"` // the earlier expiry of the node's two certificates
	Changed bool      `json:"changed"`             // this subcommand has changed a file in the folder
}

// Print writes the report in human-readable form.
func (r *Report) Print(w io.Writer) error {
	rows := [][]string{{"NODE", "API", "RAFT", "EXPIRES", "FOLDER"}}
	for _, n := range r.Nodes {
		folder := n.Folder
		if !n.Changed {
			folder += " (unchanged)"
		}
		rows = append(rows, []string{n.Name, n.URL, n.Raft, formatDate(n.Expires), folder})
	}
	if err := display.Table(w, rows...); err != nil {
		return err
	}
	names := ""
	if len(r.ExtraNames) > 0 {
		names = "\nAll certificates are also for: " + strings.Join(r.ExtraNames, ", ") + "\n"
	}
	_, err := fmt.Fprintf(w, "%s\n%s\n", names, r.Next)
	return err
}

func formatDate(t time.Time) string { return t.UTC().Format(time.DateOnly) }

// warn adds a warning to the report, unless the report already has it.
func (p *plan) warn(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(p.report.Warnings, text) {
		p.report.Warnings = append(p.report.Warnings, text)
	}
}

// warnOfInvisibleCharacters warns of invisible characters that give a YAML file another meaning than an editor shows.
func (p *plan) warnOfInvisibleCharacters(file string, text []byte) {
	for _, w := range yamlindent.Warnings(text) {
		p.warn("%s: %v", p.path(file), w)
	}
}

// reportNode adds a node to the report, and warns if its certificates expire soon.
func (p *plan) reportNode(n Node, expires time.Time) {
	changed := slices.ContainsFunc(p.steps, func(s step) bool { return path.Dir(s.name) == n.folder() })
	p.report.Nodes = append(p.report.Nodes, NodeReport{n.Name, "https://" + n.API(), n.Raft(), p.path(n.folder()), expires, changed})
	// If the lifetime is short, warn only in its second half, or even a new certificate would cause a warning.
	if expires.Sub(p.now) < min(expiresSoon, p.certLifetime/2) {
		p.warn("the certificates of %s are valid only until %s: run: %s", n.Name, formatDate(expires), initCommand(p.dir, "renew"))
	}
}

// finishReport completes the report, and chooses the advice on what the operator should do next.
//
// CAs are replaced in three steps: 'init ca new', 'init ca use' and 'init ca drop'. The newest CA has the highest
// number.
func (p *plan) finishReport() *Report {
	r := &p.report
	r.AdminConfig, r.Permissions = p.path(path.Join(adminFolder, configFile)), p.path(permissionsFile)
	r.ExtraNames = p.ExtraNames
	switch {
	case p.isNewCluster:
		r.Next = strings.Join([]string{
			"Install the package on each machine. Then install the folders over ssh, and start the nodes:",
			"  " + initCommand(p.dir, "push --start"),
			"Without systemd, copy each folder to its machine, and run there:",
			"  fencepost server --config FOLDER/" + configFile,
			"  (once the cluster has formed, add 'join-only: true' under 'server:' in each such file)",
			"Then, as the admin:",
			"  export FENCEPOST_CONFIG=" + display.Quoted(r.AdminConfig),
			"  fencepost cluster status",
			"Keep this directory private and backed up: it has the CAs' keys, and the original of the",
			"permissions, " + display.Quoted(r.Permissions) + ".",
		}, "\n")
	case r.Next != "": // the subcommand has given its own advice
	case p.IssuingCA != slices.Max(p.TrustedCAs): // between 'init ca new' and 'init ca use'
		r.Next = p.pushHint() + "\nCopy " + p.clientCA() + " to all clients.\nOnce all have it, go on replacing the CA: " + initCommand(p.dir, "ca use")
	case len(p.TrustedCAs) > 1: // between 'init ca use' and 'init ca drop'
		r.Next = p.pushHint() + "\nThen finish replacing the CA: " + initCommand(p.dir, "ca drop")
	default:
		r.Next = p.pushHint()
	}
	return r
}

func (p *plan) pushHint() string {
	return "Install the folders on their machines: " + initCommand(p.dir, "push")
}

// clientCA returns the path of the CA file that clients need, quoted for a shell.
func (p *plan) clientCA() string { return display.Quoted(p.path(path.Join(adminFolder, "api-ca.crt"))) }
