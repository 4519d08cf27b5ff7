// Package prefix deletes keys by prefix, and tells a person what happened.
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

// previewKeys is how many keys are shown before the question whether to delete them all.
const previewKeys = 10

// A Deletion is one run of the command.
type Deletion struct {
	Client  *client.Client
	Prefix  string
	AsOf    uint64        // 0: now
	Timeout time.Duration // of each step
}

// A Report is what a run did, or would do.
type Report struct {
	Prefix string `json:"prefix"`
	wire.DeletedPrefix
	Complete bool `json:"complete"`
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

// Collect is a dry run whose report has all the keys.
func (d Deletion) Collect(ctx context.Context) (Report, error) {
	var all []wire.MatchedKey
	r, err := d.run(ctx, true, func(keys []wire.MatchedKey) error {
		all = append(all, keys...)
		return nil
	})
	r.Keys = all
	return r, err
}

// List is a dry run that prints the keys as they come.
func (d Deletion) List(ctx context.Context, w io.Writer) (Report, error) {
	header := true
	return d.run(ctx, true, func(keys []wire.MatchedKey) error {
		err := printKeys(w, keys, header)
		header = header && len(keys) == 0
		return err
	})
}

// Preview is a dry run that prints only the first keys.
func (d Deletion) Preview(ctx context.Context, w io.Writer) (Report, error) {
	var first []wire.MatchedKey
	r, err := d.run(ctx, true, func(keys []wire.MatchedKey) error {
		first = append(first, keys[:min(len(keys), previewKeys-len(first))]...)
		return nil
	})
	if err == nil {
		err = printKeys(w, first, true) // true: with the header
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
	buffered := bufio.NewWriter(w) // a table is written cell by cell
	return cmp.Or(display.Table(buffered, rows...), buffered.Flush())
}

// Delete deletes the keys. If it stops after it may have deleted some, the error has the exit code
// exit.Unknown, since all others say that nothing was changed.
func (d Deletion) Delete(ctx context.Context) (Report, error) {
	r, err := d.run(ctx, false, func([]wire.MatchedKey) error { return nil })
	unknown := errors.Is(err, client.ErrUnknown)
	if err == nil || r.Count == 0 && !unknown {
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
	stepTimer := time.AfterFunc(d.Timeout, func() { cancel(context.DeadlineExceeded) })
	defer stepTimer.Stop()
	sum, err := d.Client.DeletePrefix(ctx, d.Prefix, client.DeletePrefixOptions{DryRun: dryRun, AsOf: d.AsOf, Progress: func(step *wire.DeletedPrefix) error {
		stepTimer.Stop() // don't count the time in visit, which may wait for a slow reader of the output
		defer stepTimer.Reset(d.Timeout)
		return visit(step.Keys)
	}})
	return Report{Prefix: d.Prefix, DeletedPrefix: sum, Complete: err == nil}, err
}
