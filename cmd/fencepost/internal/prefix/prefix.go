// Package prefix does the work of 'fencepost kv delete-prefix': it lists or deletes the keys that begin with a
// prefix, and reports the result. The client does this in steps, with one request for each batch of keys, so a
// deletion can fail halfway.
package prefix

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/httpapi/wire"
)

// previewKeys is how many keys Preview shows before the user is asked to confirm the deletion.
const previewKeys = 10

// These name the argument dryRun of Deletion.run.
const (
	listOnly   = true
	deleteKeys = false
)

// A Deletion holds the settings of one run of 'kv delete-prefix'.
type Deletion struct {
	Client  *client.Client
	Prefix  string
	AsOf    uint64        // keys written after this index are kept; 0 means the current index
	Timeout time.Duration // applies to each step, not to the whole deletion
}

// A Report sums up what a deletion has deleted, or what a dry run would delete.
type Report struct {
	Prefix string `json:"prefix"`
	// DeletedPrefix supplies Count and Bytes (the keys deleted, and the size of their values), AsOf (the index up to
	// which keys are deleted), Kept (how many were written after it), DryRun, and Keys (only from Collect).
	wire.DeletedPrefix
	Complete bool `json:"complete"` // false if an error stopped the run early
}

func (r Report) String() string {
	verb := "deleted"
	if r.DryRun {
		verb = "would delete"
	}
	text := fmt.Sprintf("%s %s with prefix %q, %s of values, as of index %d", verb, countKeys(r.Count), r.Prefix, display.Bytes(r.Bytes), r.AsOf)
	if r.Kept > 0 {
		text += fmt.Sprintf("\nkept %s written since then", countKeys(r.Kept))
	}
	return text
}

func countKeys(count uint64) string {
	if count == 1 {
		return "1 key"
	}
	return fmt.Sprint(count, " keys")
}

// Collect performs a dry run, and returns a report that lists all matching keys.
func (d Deletion) Collect(ctx context.Context) (Report, error) {
	var all []wire.MatchedKey
	r, err := d.run(ctx, listOnly, func(keys []wire.MatchedKey) error {
		all = append(all, keys...)
		return nil
	})
	r.Keys = all
	return r, err
}

// List performs a dry run, and prints the matching keys as each step returns them.
func (d Deletion) List(ctx context.Context, w io.Writer) (Report, error) {
	header := true
	return d.run(ctx, listOnly, func(keys []wire.MatchedKey) error {
		err := printKeys(w, keys, header)
		header = header && len(keys) == 0 // print the header only once, above the first key
		return err
	})
}

// Preview performs a dry run, and prints the first previewKeys matching keys and the number of the others.
func (d Deletion) Preview(ctx context.Context, w io.Writer) (Report, error) {
	var first []wire.MatchedKey
	r, err := d.run(ctx, listOnly, func(keys []wire.MatchedKey) error {
		missing := previewKeys - len(first)
		first = append(first, keys[:min(len(keys), missing)]...)
		return nil
	})
	if err == nil {
		const withHeader = true
		err = printKeys(w, first, withHeader)
	}
	if err == nil && r.Count > previewKeys {
		_, err = fmt.Fprintf(w, "and %d more\n", r.Count-previewKeys)
	}
	return r, err
}

// printKeys prints keys as a table, with a header row if header is true. A key without an owner is shown as "(open)".
func printKeys(w io.Writer, keys []wire.MatchedKey, header bool) error {
	var rows [][]string
	if header && len(keys) > 0 {
		rows = append(rows, []string{"KEY", "VERSION", "BYTES", "LEASE"})
	}
	for _, k := range keys {
		rows = append(rows, []string{k.Key, strconv.FormatUint(k.Version, 10), strconv.FormatUint(k.Bytes, 10), cmp.Or(k.Lease, "(open)")})
	}
	buffered := bufio.NewWriter(w) // display.Table makes a write for each cell
	return cmp.Or(display.Table(buffered, rows...), buffered.Flush())
}

// Delete deletes the keys. If it fails when some keys may already be deleted, its error has the exit code
// exit.Unknown, because the other exit codes for failures promise that nothing was changed.
func (d Deletion) Delete(ctx context.Context) (Report, error) {
	r, err := d.run(ctx, deleteKeys, func([]wire.MatchedKey) error { return nil })
	unknown := errors.Is(err, client.ErrUnknown) // the last step may or may not have been applied
	surelyDeletedNothing := r.Count == 0 && !unknown
	if err == nil || surelyDeletedNothing {
		return r, err
	}
	deleted := countKeys(r.Count)
	if unknown {
		deleted = "at least " + deleted
	}
	// err is deliberately not wrapped. Package exit would derive advice from it, such as that nothing was changed,
	// which would be true only of the last step.
	return r, exit.With(exit.Unknown, fmt.Errorf("stopped after deleting %s: %v\nTo finish, and keep the keys written since, repeat the command with:\n  --as-of %d", deleted, err, r.AsOf))
}

// run performs the deletion or dry run, and calls visit with the keys of each step. It fails if a step takes longer
// than d.Timeout.
func (d Deletion) run(ctx context.Context, dryRun bool, visit func([]wire.MatchedKey) error) (Report, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stepTimer := time.AfterFunc(d.Timeout, func() { cancel(exit.Timeout(d.Timeout)) })
	defer stepTimer.Stop()
	// The client calls Progress after each step.
	sum, err := d.Client.DeletePrefix(ctx, d.Prefix, client.DeletePrefixOptions{DryRun: dryRun, AsOf: d.AsOf, Progress: func(step *wire.DeletedPrefix) error {
		stepTimer.Stop() // don't count the time in visit, which may wait for a slow reader of the output
		defer stepTimer.Reset(d.Timeout)
		return visit(step.Keys)
	}})
	return Report{Prefix: d.Prefix, DeletedPrefix: sum, Complete: err == nil}, exit.ExplainTimeout(ctx, err)
}
