package cluster

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster/internal/await"
)

// filesCheckEvery is how often a node checks that its files still exist.
const filesCheckEvery = time.Second

// lostFiles notices files that were deleted or truncated under a running node. The node only reports that, and
// goes on serving and leading: its memory may have the only copy of the data.
type lostFiles struct {
	life *lifecycle
	log  hclog.Logger

	found atomic.Pointer[string] // nil: it has not looked yet
}

// watch looks in the background, so that a hung disk does not block the status.
func (l *lostFiles) watch(ctx context.Context, mb *member) {
	var log problemLog
	for await.Sleep(ctx, filesCheckEvery) {
		problem := lostFilesProblem(mb.store.Missing())
		if l.life.removed.Load() { // it is meant to be emptied
			return
		}
		before := l.problem()
		l.found.Store(&problem)
		switch {
		case problem != "" && log.due([]string{problem}):
			l.log.Error("this node's files are gone", "problem", problem)
		case problem == "" && before != "":
			l.log.Info("this node has all its files again")
		}
	}
}

// problem is what the status says; "": nothing is missing.
func (l *lostFiles) problem() string {
	if found := l.found.Load(); found != nil {
		return *found
	}
	return ""
}

// lostFilesProblem must keep its first words: 'init push' looks for them, also in the status of other versions.
func lostFilesProblem(files []string, snapshot bool) string {
	if snapshot {
		files = append(files, "the newest snapshot")
	}
	if len(files) == 0 {
		return ""
	}
	return "files of its data directory are gone (" + strings.Join(files, ", ") + "). " +
		"Don't restart any node, and save a backup now: 'fencepost snapshot save FILE'. " +
		"Memory may have the only copy of the data. Then see docs/operations/runbook.md#files-are-gone"
}
