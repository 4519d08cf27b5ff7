// Package disk watches a running node's disk. It reports a slow disk and lost files, and retries writes to a full disk.
package disk

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/logpace"
)

// filesCheckEvery is how often a node checks that its files still exist.
const filesCheckEvery = time.Second

// LostFiles detects that files in the data directory were deleted or truncated while the node runs. The node only
// reports this, and keeps serving and leading, because its memory may hold the only copy of the data.
type LostFiles struct {
	life *lifecycle.Phase
	log  hclog.Logger

	found atomic.Pointer[string] // the problem that the last check found, or ""; nil before the first check
}

// NewLostFiles returns a detector that has found nothing yet.
func NewLostFiles(life *lifecycle.Phase, log hclog.Logger) *LostFiles {
	return &LostFiles{life: life, log: log}
}

// Watch checks the files until ctx is done, and logs any loss. It runs in the background, so that a hung disk
// does not block the status.
func (l *LostFiles) Watch(ctx context.Context, mb *lifecycle.Member) {
	var log logpace.Problems // limits how often the problem is logged
	for await.Sleep(ctx, filesCheckEvery) {
		files, snapshotLost := mb.Store.Missing()
		problem := lostFilesProblem(files, snapshotLost)
		if l.life.Removed() { // a removed node's directory is meant to be emptied
			return
		}
		before := l.Problem()
		l.found.Store(&problem)
		switch {
		case problem != "" && log.Due([]string{problem}):
			l.log.Error("this node's files are gone", "problem", problem)
		case problem == "" && before != "":
			l.log.Info("this node has all its files again")
		}
	}
}

// Problem describes the missing files for the status. It returns "" if none are missing.
func (l *LostFiles) Problem() string {
	if found := l.found.Load(); found != nil {
		return *found
	}
	return ""
}

// lostFilesProblem describes the loss of the named files and, if snapshotLost is true, of the newest snapshot. It
// returns "" if nothing is lost. Don't change the first words of the text: 'fencepost init push' searches for them,
// also in the status of nodes that run other versions.
func lostFilesProblem(files []string, snapshotLost bool) string {
	if snapshotLost {
		files = append(files, "the newest snapshot")
	}
	if len(files) == 0 {
		return ""
	}
	return "files of its data directory are gone (" + strings.Join(files, ", ") + "). " +
		"Don't restart any node, and save a backup now: 'fencepost snapshot save FILE'. " +
		"Memory may have the only copy of the data. Then see docs/operations/runbook.md#files-are-gone"
}
