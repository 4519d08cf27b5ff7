// Package debuglog prints the log of a stopped node, as text or as lines of JSON.
package debuglog

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"google.golang.org/protobuf/encoding/protojson"

	"fencepost/cluster/storage"
)

// Print prints the entries from one index to another; 0 is no bound.
func Print(log *storage.StoredLog, from, to uint64, out io.Writer, asJSON bool) error {
	w := bufio.NewWriter(out)
	head, line := writeInfoText, writeEntryText
	if asJSON {
		head, line = writeInfoJSON, writeEntryJSON
	}
	head(w, log.Info(), log.Count(from, to)) // w keeps an error for the next write, or Flush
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
// are those of logEntry: scripts/testkit/check reads them.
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
	Tail        string           `json:"tail,omitempty"`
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

func writeInfoJSON(w *bufio.Writer, i storage.Info, entries uint64) {
	d := logInfo{
		Node: i.Node, ID: i.ID, ClusterID: i.ClusterID, First: i.First, Last: i.Last,
		Committed: i.Committed, Snapshot: i.Snapshot, CurrentTerm: i.CurrentTerm, VotedFor: i.VotedFor,
		VotedInTerm: i.VotedInTerm, Abandoned: i.Abandoned, Tail: i.Tail, Entries: entries,
	}
	_ = jsonLine(w, map[string]any{"info": d})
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
