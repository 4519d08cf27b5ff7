//go:build suite && linux

package lasting

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// patience bounds the suite's own calls. A busy machine stays far below it.
const patience = 3 * time.Minute

// A column is the cells of one disturbance, and their cluster.
type column struct {
	*testing.T
	disturbance
	cluster *nodes.TestCluster
	nodes   []*nodes.Node  // the leader first
	admin   *client.Client // reaches the nodes without a proxy
	cells   []*cell

	starting chan struct{} // has room for the subjects that may start at once

	// The cells arrive at these, and the column waits for them all.
	ready, disturbed sync.WaitGroup
	// The column closes these, and the cells wait for that.
	begun, ended, aborted chan struct{}
}

func newColumn(t *testing.T, d disturbance) *column {
	config := nodes.Config{Program: testtools.Program(t), Flags: nodes.StableFlags()}
	if d.oneNode {
		config.Count = 1
		config.Flags = []string{"--disk-bound", "1h"} // with the default timeouts, it is back sooner
	}
	col := &column{T: t, disturbance: d, begun: make(chan struct{}), ended: make(chan struct{}), aborted: make(chan struct{})}
	col.starting = make(chan struct{}, 6)
	col.cluster = nodes.Start(t, config)
	leader := col.cluster.Leader()
	others := slices.DeleteFunc(slices.Clone(col.cluster.Nodes), func(n *nodes.Node) bool { return n == leader })
	col.nodes = append([]*nodes.Node{leader}, others...)
	col.connect()
	return col
}

// connect makes a new admin, which knows nothing of the disturbance.
func (col *column) connect() {
	admin, err := client.New(col.cluster.URLs(), client.WithConnectTimeout(patience), client.WithLogger(slog.New(slog.DiscardHandler)))
	check(col, err)
	col.Cleanup(func() { admin.Close() })
	col.admin = admin
}

func (col *column) add(s subject, m moment) *cell {
	c := &cell{column: col, subject: s, moment: m, name: fmt.Sprintf("cell%03d", len(col.cells))}
	c.want = s.departures[fmt.Sprint(m, "/", col.disturbance.name)]
	col.cells = append(col.cells, c)
	col.ready.Add(1)
	col.disturbed.Add(1)
	c.isReady = sync.OnceFunc(col.ready.Done)
	c.isDisturbed = sync.OnceFunc(col.disturbed.Done)
	return c
}

// disturb lets the disturbance last for its time, and until it has reached each cell.
func (col *column) disturb() {
	if col.begin != nil {
		col.begin(col)
	}
	close(col.begun)
	time.Sleep(col.lasts)
	col.disturbed.Wait()
	if col.end != nil {
		col.end(col)
	}
	col.connect()
	close(col.ended)
}

// abort frees the cells of a column that has failed.
func (col *column) abort() { close(col.aborted) }

// restore saves a backup, and restores it.
func (col *column) restore() {
	backup, err := col.admin.Backup(bounded(col))
	check(col, err)
	defer backup.Close()
	data, err := io.ReadAll(backup)
	check(col, err)
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(data)), nil }
	_, err = col.admin.Restore(bounded(col), int64(len(data)), open, client.RestoreOptions{ConfirmJump: true})
	check(col, err)
}

func bounded(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
