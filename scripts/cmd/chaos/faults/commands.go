//go:build linux

package faults

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"fencepost/client"
	"fencepost/scripts/cmd/chaos/load"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

// A command is something that an operator asks of the cluster. It may run several times at once.
type command struct {
	what string
	do   func(context.Context, *client.Client) error
}

// An operator runs commands through the Go client, which retries as the CLI does, and keeps
// what they returned.
type operator struct {
	c *testbed.Cluster

	mu           sync.Mutex // guards what follows
	issued, done int
	backups      [][]byte
	restored     map[string]uint64 // the index of each acknowledged restore, by its Idempotency-Key
	wrong        []string
}

// run runs a command, at one node first. Near a fault it may be refused or stay undecided, but
// it is never a bad request, denied, or an internal error.
func (o *operator) run(ctx context.Context, cmd command, via *testbed.Node) error {
	cl, err := o.c.Admin.NewDefaultClient(o.c.Endpoints(slices.Index(o.c.Nodes, via)))
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, load.CallBound)
	defer cancel()
	err = cmd.do(ctx, cl)
	never := []int{http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusInternalServerError}
	if e, ok := errors.AsType[*client.Error](err); ok && slices.Contains(never, e.Status) {
		o.find("%s: %v", cmd.what, err)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.issued++
	if err == nil {
		o.done++
	}
	return err
}

func (o *operator) find(format string, args ...any) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.wrong = append(o.wrong, fmt.Sprintf(format, args...))
}

// outcome is the result of a command in a word.
func outcome(err error) string {
	refusal, refused := errors.AsType[*client.Error](err)
	switch {
	case err == nil:
		return "done"
	case errors.Is(err, client.ErrUnknown):
		return "unknown"
	case refused:
		return string(refusal.Code)
	}
	return err.Error()
}

// transfer hands leadership to a member; "": to any.
func (o *operator) transfer(to string) command {
	return command{fmt.Sprintf("transfer to %q", to), func(ctx context.Context, cl *client.Client) error {
		leader, err := cl.Transfer(ctx, to)
		if err == nil && to != "" && leader != to {
			o.find("a transfer to %s succeeded with the leader %q", to, leader)
		}
		return err
	}}
}

func (o *operator) remove(n *testbed.Node) command {
	return command{"remove " + n.Name, func(ctx context.Context, cl *client.Client) error {
		return cl.RemoveMember(ctx, n.Name, false)
	}}
}

// join starts a wiped node, which asks to join. A repetition restarts it, so that it asks again.
func (o *operator) join(n *testbed.Node) command {
	var one sync.Mutex // one process at a time
	return command{"join " + n.Name, func(context.Context, *client.Client) error {
		one.Lock()
		defer one.Unlock()
		err := errors.Join(n.Terminate(), n.Start())
		if err != nil {
			o.find("join %s: %v", n.Name, err)
		}
		return err
	}}
}

// backup takes a backup. One that arrives without an error must be whole.
func (o *operator) backup() command {
	return command{"backup", func(ctx context.Context, cl *client.Client) error {
		b, err := cl.Backup(ctx)
		if err != nil {
			return err
		}
		defer b.Close()
		data, err := io.ReadAll(b)
		if err != nil {
			return err
		}
		file := filepath.Join(o.c.Dir, "backup-"+rand.Text())
		if err := os.WriteFile(file, data, 0o600); err != nil {
			return err
		}
		if err := testbed.RunCommand(context.WithoutCancel(ctx), o.c.Bin, "snapshot", "inspect", file); err != nil {
			o.find("the backup from %s: %v", b.Node, err)
			return err
		}
		o.mu.Lock()
		defer o.mu.Unlock()
		o.backups = append(o.backups, data)
		return nil
	}}
}

// restore restores a backup. All repetitions have one Idempotency-Key, so it must happen once.
func (o *operator) restore(backup []byte) command {
	key := rand.Text()
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(backup)), nil }
	return command{"restore", func(ctx context.Context, cl *client.Client) error {
		o.c.FirstRestore.CompareAndSwap(0, o.c.Recorder.Now())
		done, err := cl.Restore(client.WithIdempotencyKey(ctx, key), int64(len(backup)), open, client.RestoreOptions{})
		if err != nil {
			return err
		}
		o.mu.Lock()
		before := o.restored[key]
		o.restored[key] = done.Index
		o.mu.Unlock()
		if before != 0 && before != done.Index {
			o.find("one restore was applied at index %d and at %d", before, done.Index)
		}
		return nil
	}}
}

func (o *operator) verdict(log []check.Entry) *check.Verdict {
	o.mu.Lock()
	defer o.mu.Unlock()
	v := &check.Verdict{
		Name: "operator commands did what they answered", Findings: o.wrong,
		Note: fmt.Sprintf("%d issued, %d succeeded; %d backups verified, %d restores", o.issued, o.done, len(o.backups), len(o.restored)),
	}
	for _, index := range o.restored {
		if !slices.ContainsFunc(log, func(e check.Entry) bool { return e.Index == index && e.Command.GetRestoreCommit() != nil }) {
			v.Find("a restore was acknowledged at index %d, where the log has none", index)
		}
	}
	if o.issued == 0 {
		v.Find("no command was issued")
	}
	return v
}
