package setup

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"fencepost/httpapi/access"
)

const (
	historyFile = "history.json"
	// maxVersions is how many versions of each file are remembered.
	maxVersions = 100
)

// history is the content of historyFile: the checksums of the present and past versions of the files in the nodes'
// folders. A push uses it to distinguish a file on a machine that is merely outdated from one that somebody has
// edited there. That also works if the folder was copied to the machine by hand.
type history struct {
	// Cluster is the cluster ID that a push last saw on the nodes, or "" if no push has seen one.
	Cluster string `json:"cluster,omitempty"`
	// Nodes maps a node's name, and then a file name, to the versions of that file.
	Nodes map[string]map[string]versions `json:"nodes"`
}

// versions maps the checksum of each version of a file to the time when that version was replaced. The time is zero
// for the current version.
type versions map[string]time.Time

// Checksum identifies the content of a file. It is what sha256sum prints.
func Checksum(content []byte) string { return access.Hash(string(content)) }

func (p *plan) loadHistory() error {
	text, err := p.read(historyFile)
	if err == nil && text != nil {
		err = json.Unmarshal(text, &p.history)
	}
	if err != nil {
		return fmt.Errorf("%s can't be read: restore it, or delete it: %w", p.path(historyFile), err)
	}
	return nil
}

func (h *history) encode() []byte {
	text, _ := json.MarshalIndent(h, "", "  ") // can't fail for maps of strings and times
	return append(text, '\n')
}

// versionsOf returns the versions of a node's file. It adds an empty entry if there is none, so the caller can write to
// it.
func (h *history) versionsOf(node, file string) versions {
	if h.Nodes == nil {
		h.Nodes = map[string]map[string]versions{}
	}
	if h.Nodes[node] == nil {
		h.Nodes[node] = map[string]versions{}
	}
	if h.Nodes[node][file] == nil {
		h.Nodes[node][file] = versions{}
	}
	return h.Nodes[node][file]
}

// setCurrent records content as the current version, and marks the previous version as replaced at now. It deletes
// the oldest versions, so that at most maxVersions remain.
func (v versions) setCurrent(content []byte, now time.Time) {
	current := Checksum(content)
	delete(v, current) // it is added again at the end, so the loops below see only the other versions
	for sum, replaced := range v {
		if replaced.IsZero() {
			v[sum] = now.UTC()
		}
	}
	byAge := slices.SortedFunc(maps.Keys(v), func(a, b string) int { return v[a].Compare(v[b]) })
	// Keep the newest maxVersions-1 of them, which leaves room for the current version.
	for _, sum := range byAge[:max(0, len(byAge)-maxVersions+1)] {
		delete(v, sum)
	}
	v[current] = time.Time{}
}

// recordHistory adds to the history what the nodes' folders contain now, and what they will contain after the planned
// steps. It inserts the write of historyFile before all other steps, so that an interruption can't leave a version in
// a folder that the history lacks.
func (p *plan) recordHistory() error {
	if err := p.loadHistory(); err != nil {
		return err
	}
	// Forget the nodes that are no longer in the state.
	maps.DeleteFunc(p.history.Nodes, func(name string, _ map[string]versions) bool { return indexOf(p.Nodes, name) < 0 })
	for _, n := range p.Nodes {
		before, _ := p.readFolder(n) // a stray file that can't be read concerns only a push, which reports it
		for _, files := range []map[string][]byte{before, p.filesAfterSteps(n, before)} {
			for name, content := range files {
				p.history.versionsOf(n.Name, name).setCurrent(content, p.now)
			}
		}
	}
	// p.planWrite only appends a step to p.steps. So set the other steps aside, and append them again afterwards.
	later := p.steps
	p.steps = nil
	err := p.planWrite(historyFile, p.history.encode(), secretFileMode)
	p.steps = append(p.steps, later...)
	return err
}
