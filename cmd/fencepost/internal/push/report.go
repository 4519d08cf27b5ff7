package push

import (
	"cmp"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/exit"
)

// A Report says what a push has done, or in a dry run would do.
type Report struct {
	DryRun bool         `json:"dry_run"`
	Nodes  []NodeReport `json:"nodes"`
}

// A NodeReport is the result of a push for one node.
type NodeReport struct {
	Name string `json:"name"`
	Host string `json:"host"`
	// State is running, stopped, started, restarted, unreachable, failed, or unknown for a member without a folder.
	State     string   `json:"state"`
	Installed []string `json:"installed"`
	// Done is true if the machine has all files of the folder, the node uses them if it runs, and no requested start
	// or restart has failed.
	Done         bool     `json:"done"`
	NeedsRestart bool     `json:"needs_restart"`
	Notes        []string `json:"notes"` // human-readable problems and advice
}

// report builds the report on the selected nodes. If the user has named no nodes, it also lists the members that have
// no folder.
func (p *push) report() *Report {
	r := &Report{DryRun: p.DryRun}
	for _, n := range p.where(func(n *node) bool { return n.selected }) {
		r.Nodes = append(r.Nodes, p.reportOn(n))
	}
	if len(p.Nodes) == 0 {
		for _, name := range p.membersWithoutFolder() {
			r.Nodes = append(r.Nodes, NodeReport{Name: name, State: "unknown", Installed: []string{}, Notes: []string{
				"is a member, but has no folder here: finish with 'fencepost cluster remove', or use the copy of the directory that has it",
			}})
		}
	}
	return r
}

func (p *push) reportOn(n *node) NodeReport {
	r := NodeReport{Name: n.Name, Host: n.Host, Installed: append([]string{}, n.installed...), Notes: []string{}}
	slices.Sort(r.Installed)
	switch {
	case n.session == nil:
		r.State = "unreachable"
	case n.failure != nil:
		r.State = "failed"
	case n.running || p.DryRun && n.unitAction != "":
		r.State = cmp.Or(n.unitAction, "running")
	default:
		r.State = "stopped"
	}
	if n.failure != nil {
		r.Notes = append(r.Notes, n.failure.Error())
		return r
	}
	for _, err := range []error{n.filesUnconfirmed, n.unitFailure} {
		if err != nil {
			r.Notes = append(r.Notes, err.Error())
		}
	}
	r.Notes = append(r.Notes, n.heldBackNotes...)
	// The notes so far mean that the push is unfinished. Those that follow are only advice.
	r.Done = len(r.Notes) == 0
	r.NeedsRestart = n.needsRestart() && n.unitAction == ""
	if r.NeedsRestart {
		r.Notes = append(r.Notes, "uses the changed settings of "+configFile+" only after a restart; --restart does that")
	}
	if n.joinOnlyWarning != "" {
		r.Notes = append(r.Notes, n.joinOnlyWarning)
	}
	if n.machine.strayDataDir != "" {
		r.Notes = append(r.Notes, n.strayDataNote()+": see docs/operations/runbook.md#a-node-has-two-data-directories")
	}
	// No cluster exists now, and one is still to form: the user wants a new one, or there has never been one. So
	// join-only is not on yet.
	if !p.DryRun && !p.clusterExists() && (p.NewCluster || !p.hasFormed()) {
		r.Notes = append(r.Notes, "has no cluster yet: push again once it has, so that empty nodes can't form another")
	}
	// --overwrite has allowed the push to replace these files, although they were edited on the machine.
	for _, name := range n.overwritten {
		if slices.Contains(n.installed, name) && !p.DryRun {
			r.Notes = append(r.Notes, "its own "+name+" is saved in "+path.Join(n.machine.directory, ".replaced"))
		}
	}
	return r
}

// Print writes the report in human-readable form.
func (r *Report) Print(w io.Writer) error {
	rows := [][]string{{"NODE", "HOST", "STATE", "INSTALLED"}}
	if r.DryRun {
		rows[0][3] = "WOULD INSTALL"
	}
	var lines, stopped []string
	for _, n := range r.Nodes {
		rows = append(rows, []string{n.Name, cmp.Or(n.Host, "-"), n.State, cmp.Or(strings.Join(n.Installed, " "), "-")})
		for _, note := range n.Notes {
			lines = append(lines, n.Name+": "+note)
		}
		if n.State == "stopped" && n.Done {
			stopped = append(stopped, n.Name)
		}
	}
	switch {
	case r.DryRun:
		lines = append(lines, "This was a dry run: nothing was changed.")
	case r.Err() != nil: // no summary: the caller prints the error
	case len(stopped) > 0:
		lines = append(lines, "Stopped nodes use their files once they start, which --start does: "+strings.Join(stopped, ", "))
	default:
		lines = append(lines, "These nodes use the permissions, certificates and CAs of their folders.")
	}
	if err := display.Table(w, rows...); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, "\n%s\n", display.Printable(strings.Join(lines, "\n")))
	return err
}

// Err returns an error that names the nodes that are not done, or nil if all are done.
func (r *Report) Err() error {
	var names []string
	for _, n := range r.Nodes {
		if !n.Done {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	verb := "is not"
	if r.DryRun {
		verb = "would not be"
	}
	return exit.With(exit.Unavailable, fmt.Errorf("the push %s finished for %s: remove the cause, and repeat the command", verb, strings.Join(names, ", ")))
}
