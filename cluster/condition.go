package cluster

import (
	"context"
	"strings"
	"time"

	"fencepost/cluster/backup"
	"fencepost/cluster/internal/await"
	"fencepost/fsm"
)

// maxReasonBytes bounds the reason for a rejected file, which can have an error in every line.
const maxReasonBytes = 1000

// A Condition is what a node reports about its limits and its files.
type Condition struct {
	Limits []Usage        `json:"limits"`
	Files  []ReloadedFile `json:"files,omitempty"`
	Room   Room           `json:"room"`
}

// A ReloadedFile is a file, or a set of TLS files, that a node reads again while it runs.
type ReloadedFile struct {
	Use      string `json:"use"`                // permissions, http or raft
	Rejected string `json:"rejected,omitempty"` // why the node can't use what is on disk; "": it does
}

// Room decides whether a backup fits on a node. All figures are bytes.
type Room struct {
	MemoryUsed   uint64  `json:"memory_used"`  // without an unfinished restore, which the next one replaces
	MemoryLimit  uint64  `json:"memory_limit"` // as in Config.MemoryUse
	MaxDataBytes uint64  `json:"max_data_bytes"`
	DiskFree     *uint64 `json:"disk_free,omitempty"` // nil: unknown
}

func (n *self) condition() *Condition {
	return &Condition{Limits: n.usages(), Files: n.reloadedFiles(), Room: n.room()}
}

func (n *self) reloadedFiles() (list []ReloadedFile) {
	add := func(use string, err error) {
		reason := ""
		if err != nil {
			reason = strings.Join(strings.Fields(err.Error()), " ")
		}
		if len(reason) > maxReasonBytes {
			reason = reason[:maxReasonBytes] + "…"
		}
		list = append(list, ReloadedFile{use, strings.ToValidUTF8(reason, "?")})
	}
	if n.cfg.PermissionsRejected != nil {
		add("permissions", n.cfg.PermissionsRejected())
	}
	for _, c := range n.certificates() {
		add(c.Use, c.Rejected())
	}
	return list
}

func (n *self) room() Room {
	r := Room{DiskFree: n.diskFreeBytes.Load()}
	n.machine.View(func(s *fsm.State) {
		r.MaxDataBytes = n.cfg.MaxDataBytes
		r.MemoryUsed, r.MemoryLimit = n.memoryUse(s)
		r.MemoryUsed -= min(r.MemoryUsed, s.StagedBytes())
	})
	return r
}

// watchDiskSpace measures free space in the background, so that a hung disk does not block the status.
func (n *self) watchDiskSpace(ctx context.Context) {
	for running := true; running; running = await.Sleep(ctx, time.Second) {
		if free, known := backup.DiskFree(n.dir.Path); known {
			n.diskFreeBytes.Store(&free)
		}
	}
}
