package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"

	"fencepost/cluster/storage"
	"fencepost/httpapi/wire"
)

func newDebugCommand(env *environment) *cobra.Command {
	return newGroupCommand("debug", "Inspect a stopped node", newDebugLogCommand(env))
}

func newDebugLogCommand(env *environment) *cobra.Command {
	var dir string
	var from, to uint64
	c := &cobra.Command{
		Use:   "log --data-dir DIR",
		Short: "Print the log of a stopped node, entry by entry",
		Long: `Print the log of a stopped node, entry by entry. Nothing in its directory is changed.

A token is the index of the entry that granted it, so '--from 42' begins with the grant
of token 42. Older entries are removed after each snapshot.

"committed" is the last entry that was surely committed, as far as this directory shows.
Whether later ones were committed, only the logs of the other nodes can tell.

With -o json each line is a JSON document: first {"info": ...}, then one per entry. Large
numbers in it are strings, and bytes are base64:

  fencepost debug log --data-dir D -o json | jq -c 'select(.command.acquire)'`,
		Args: arguments(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir == "" {
				return usageError(errors.New("--data-dir is missing: the data directory of a stopped node"))
			}
			if to != 0 && from > to {
				return usageError(fmt.Errorf("--from %d is after --to %d", from, to))
			}
			log, err := storage.OpenLog(dir)
			if err != nil {
				return err
			}
			err = dumpLog(log, from, to, env.stdout, env.output == outputJSON)
			return errors.Join(err, log.Close())
		},
	}
	f := c.Flags()
	f.StringVar(&dir, "data-dir", "", "directory of the node")
	numberFlag(f, &from, "from", 0, wire.MaxNumber, "first index (default: the first there is)")
	numberFlag(f, &to, "to", 0, wire.MaxNumber, "last index (default: the last there is)")
	return c
}

func dumpLog(log *storage.StoredLog, from, to uint64, out io.Writer, asJSON bool) error {
	w := bufio.NewWriter(out)
	head, line := writeInfoText, writeEntryText
	if asJSON {
		head, line = writeInfoJSON, writeEntryJSON
	}
	if err := head(w, log.Info(), log.Count(from, to)); err != nil {
		return fmt.Errorf("print the log: %w", err)
	}
	bad := 0
	err := log.Each(from, to, func(e storage.Entry) error {
		if e.Err != nil {
			bad++
		}
		if err := line(w, &e); err != nil {
			return fmt.Errorf("print the log: %w", err)
		}
		return nil
	})
	if err != nil {
		return errors.Join(err, w.Flush())
	}
	if err := w.Flush(); err != nil {
		return fmt.Errorf("print the log: %w", err)
	}
	if bad > 0 {
		return fmt.Errorf("%d entries cannot be decoded: they are damaged, or of a newer version of fencepost", bad)
	}
	return nil
}

// logInfo is the first line of a dump in JSON. Its field names are kept, and so
// are those of logEntry: scripts/check reads them.
type logInfo struct {
	Node        string           `json:"node"`
	ID          string           `json:"id"`
	ClusterID   string           `json:"cluster_id"`
	First       uint64           `json:"first"` // in the log; 0: it is empty
	Last        uint64           `json:"last"`
	Entries     uint64           `json:"entries"` // lines that follow
	Committed   uint64           `json:"committed"`
	Snapshot    storage.Position `json:"snapshot"`
	CurrentTerm uint64           `json:"current_term"`
	VotedFor    string           `json:"voted_for,omitempty"`
	VotedInTerm uint64           `json:"voted_in_term,omitempty"`
	Abandoned   int              `json:"abandoned,omitempty"`
}

type logEntry struct {
	Index   uint64           `json:"index"`
	Term    uint64           `json:"term"`
	Type    string           `json:"type"`
	Command json.RawMessage  `json:"command,omitempty"`
	Servers []storage.Server `json:"servers,omitempty"`
	Error   string           `json:"error,omitempty"`
	Data    []byte           `json:"data,omitempty"` // with an error: what cannot be decoded
}

func writeInfoJSON(w *bufio.Writer, i storage.Info, entries uint64) error {
	d := logInfo{
		Node: i.Node, ID: i.ID, ClusterID: i.ClusterID, First: i.First, Last: i.Last,
		Committed: i.Committed, Snapshot: i.Snapshot, CurrentTerm: i.CurrentTerm, VotedFor: i.VotedFor,
		VotedInTerm: i.VotedInTerm, Abandoned: i.Abandoned, Entries: entries,
	}
	return jsonLine(w, map[string]any{"info": d})
}

func writeEntryJSON(w *bufio.Writer, e *storage.Entry) error {
	d := logEntry{Index: e.Index, Term: e.Term, Type: e.Type, Servers: e.Servers}
	if e.Err != nil {
		d.Error, d.Data = e.Err.Error(), e.Data
	}
	if e.Command != nil {
		// protojson puts in spaces at random, which the encoder takes out again.
		b, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(e.Command)
		if err != nil {
			return err
		}
		d.Command = b
	}
	return jsonLine(w, d)
}

func jsonLine(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}
