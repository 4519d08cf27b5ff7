//go:build linux

package testbed

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const mebibyte = 1 << 20

// Usage is what a node's process takes of its machine at one time.
type Usage struct {
	At                                 time.Duration // on the recorder's clock
	PID                                int
	MemoryMiB, Descriptors, Goroutines float64
	// DataMiB is the data directory without HistoryMiB. The history is meant to grow until --max-history-bytes.
	DataMiB, HistoryMiB float64
}

func (u Usage) String() string {
	return fmt.Sprintf("%.0f MiB of memory, %.0f descriptors, %.0f goroutines, %.0f MiB of data and %.1f MiB of history",
		u.MemoryMiB, u.Descriptors, u.Goroutines, u.DataMiB, u.HistoryMiB)
}

// UsageOf measures a running node.
func (c *Cluster) UsageOf(ctx context.Context, n *Node) (Usage, error) {
	u := Usage{At: time.Duration(c.Recorder.Now()), PID: n.PID()}
	metrics, err := n.Get(ctx, "/metrics")
	if err != nil {
		return u, err
	}
	values := make(map[string]float64)
	for line := range strings.Lines(string(metrics)) {
		series, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		values[series], _ = strconv.ParseFloat(text, 64) // comments have no number
	}
	u.MemoryMiB = values["process_resident_memory_bytes"] / mebibyte
	u.Descriptors = values["process_open_fds"]
	u.Goroutines = values["go_goroutines"]
	if u.MemoryMiB == 0 || u.Descriptors == 0 || u.Goroutines == 0 {
		return u, fmt.Errorf("the metrics of %s lack a value: %s", n.Name, u)
	}
	err = filepath.WalkDir(n.Dir, u.addFile)
	return u, err
}

func (u *Usage) addFile(path string, entry fs.DirEntry, err error) error {
	var info fs.FileInfo
	if err == nil {
		info, err = entry.Info()
	}
	switch {
	case errors.Is(err, fs.ErrNotExist): // the node has just removed it
	case err != nil:
		return err
	case filepath.Base(filepath.Dir(path)) == "history":
		u.HistoryMiB += float64(info.Size()) / mebibyte
	default:
		u.DataMiB += float64(info.Size()) / mebibyte
	}
	return nil
}
