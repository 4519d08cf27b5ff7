// Package debuglog implements 'fencepost debug log', which prints the Raft log of a stopped node, as text (text.go) or
// as lines of JSON.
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

// Print prints a header, and then the entries whose indexes are between from and to. A bound of 0 means no bound.
// Entries that can't be decoded are printed too, but Print returns an error at the end.
func Print(log *storage.StoredLog, from, to uint64, out io.Writer, asJSON bool) error {
	w := bufio.NewWriter(out)
	writeHeader, writeEntry := writeInfoText, writeEntryText
	if asJSON {
		writeHeader, writeEntry = writeInfoJSON, writeEntryJSON
	}
	writeHeader(w, log.Info(), log.Count(from, to)) // if this fails, w returns the error from the next write or Flush
	undecodable := 0
	err := log.Each(from, to, func(e storage.Entry) error {
		if e.Err != nil {
			undecodable++
		}
		if err := writeEntry(w, &e); err != nil {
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
	if undecodable > 0 {
		return fmt.Errorf("%d entries cannot be decoded: they are damaged, or of a newer version of fencepost", undecodable)
	}
	return nil
}

// logInfo is the first line of the JSON output, and mirrors storage.Info. Don't change its JSON field names, or those
// of logEntry: scripts/testkit/check reads them.
type logInfo struct {
	Node        string           `json:"node"`
	ID          string           `json:"id"`
	ClusterID   string           `json:"cluster_id"`
	First       uint64           `json:"first"` // the index of the log's first entry, or 0 if the log is empty
	Last        uint64           `json:"last"`
	Entries     uint64           `json:"entries"`   // how many entries are printed after this line
	Committed   uint64           `json:"committed"` // entries up to this index are definitely committed; later ones may be
	Snapshot    storage.Position `json:"snapshot"`  // the last entry that the newest Raft snapshot covers
	CurrentTerm uint64           `json:"current_term"`
	VotedFor    string           `json:"voted_for,omitempty"`
	VotedInTerm uint64           `json:"voted_in_term,omitempty"`
	Abandoned   int              `json:"abandoned,omitempty"` // how many entries on disk a leader's snapshot has replaced
	Tail        string           `json:"tail,omitempty"`      // describes an unreadable record at the end of the log, if any
}

// logEntry is the line of JSON output for one entry.
type logEntry struct {
	Index   uint64           `json:"index"`
	Term    uint64           `json:"term"`
	Type    string           `json:"type"` // "command", or Raft's own: "noop", "configuration", "barrier"
	Command json.RawMessage  `json:"command,omitempty"`
	Servers []storage.Server `json:"servers,omitempty"` // the members, in a configuration entry
	Error   string           `json:"error,omitempty"`
	Data    []byte           `json:"data,omitempty"` // the undecodable bytes, if Error is set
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
		// protojson inserts spaces at random, but the encoder in jsonLine removes them.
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
