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

// history is what historyFile says. With it, a push tells a file that is merely outdated from one
// that somebody has changed on the machine, also if the folder was copied by hand.
type history struct {
	// Cluster is the id that a push has last seen the nodes have; "": none has seen any.
	Cluster string `json:"cluster,omitempty"`
	// Nodes has the versions of each file in each node's folder.
	Nodes map[string]map[string]versions `json:"nodes"`
}

// versions maps the checksum of each content to when it was replaced. That is zero for the current one.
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
	text, _ := json.MarshalIndent(h, "", "  ") // maps of text and times always can be encoded
	return append(text, '\n')
}

func (h *history) of(node, file string) versions {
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

// setCurrent makes a content the current one, and forgets the oldest beyond maxVersions.
func (v versions) setCurrent(content []byte, now time.Time) {
	current := Checksum(content)
	delete(v, current)
	for sum, replaced := range v {
		if replaced.IsZero() {
			v[sum] = now.UTC()
		}
	}
	byAge := slices.SortedFunc(maps.Keys(v), func(a, b string) int { return v[a].Compare(v[b]) })
	for _, sum := range byAge[:max(0, len(byAge)-maxVersions+1)] {
		delete(v, sum)
	}
	v[current] = time.Time{}
}

// recordHistory notes what the folders have before and after the planned steps. It becomes the
// first step, so that an interruption loses no version.
func (p *plan) recordHistory() error {
	if err := p.loadHistory(); err != nil {
		return err
	}
	maps.DeleteFunc(p.history.Nodes, func(name string, _ map[string]versions) bool { return indexOf(p.Nodes, name) < 0 })
	for _, n := range p.Nodes {
		before, _ := p.readFolder(n) // a stray file that can't be read concerns only a push, which reports it
		for _, files := range []map[string][]byte{before, p.filesAfterSteps(n, before)} {
			for name, content := range files {
				p.history.of(n.Name, name).setCurrent(content, p.now)
			}
		}
	}
	later := p.steps
	p.steps = nil
	err := p.write(historyFile, p.history.encode(), secretFile)
	p.steps = append(p.steps, later...)
	return err
}
