// Package control serves the clients' test fixtures, with which users test how their code handles the loss of a
// lease. It has two operations:
//   - revoke releases a lease by force. The holder finds out at its next renewal.
//   - replace gives the lease to a new holder, the successor, without telling the former holder. That holder's
//     renewals still seem to succeed, so it keeps working with a stale token.
//
// Because it gives false answers to renewals, only 'fencepost dev --control' uses this package.
//
// A fixture sends one JSON request per line, and gets one answer per line. docs/reference/fixtures.md describes them.
// Fixtures and the program are installed separately, so fields may be added, but not changed.
package control

import (
	"bufio"
	"context"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"time"
)

const (
	maxRequestBytes = 16 << 10
	// requestTimeout limits how long one request is retried. Retries are needed on a machine that stalls.
	requestTimeout = time.Minute
)

type request struct {
	Op    string `json:"op"`    // "revoke" or "replace"
	Name  string `json:"name"`  // the lease
	Token uint64 `json:"token"` // selects one holder; 0 means all holders
}

type answer struct {
	Error     string     `json:"error,omitzero"`
	Tokens    []uint64   `json:"tokens,omitzero"`    // the tokens of the former holders
	Successor *successor `json:"successor,omitzero"` // only in the answer to "replace"
}

// A successor holds the parameters with which the fixture must acquire the lease, to complete a replacement.
type successor struct {
	Holder string `json:"holder"` // the holder label, by which the node recognizes the successor's acquire
	Slots  uint64 `json:"slots"`  // how many slots the lease has
	Take   uint64 `json:"take"`   // how many of them the successor takes
}

// Serve reads requests from in until it is closed, carries them out on n, the only node of the test cluster, and writes
// their answers to out.
func (n *Node) Serve(ctx context.Context, in io.Reader, out io.Writer) error {
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, maxRequestBytes)
	for lines.Scan() {
		a, err := n.handle(ctx, lines.Bytes())
		if err != nil {
			a = answer{Error: err.Error()}
		}
		line, err := json.Marshal(a)
		if err != nil {
			return err
		}
		_, _ = out.Write(append(line, '\n')) // if the fixture has disconnected, the next read ends the loop
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return fmt.Errorf("a control request is longer than %d bytes", maxRequestBytes)
	}
	return nil // a read error is normal if the fixture's process was killed
}

func (n *Node) handle(ctx context.Context, line []byte) (answer, error) {
	var req request
	if err := json.Unmarshal(line, &req, json.RejectUnknownMembers(true)); err != nil {
		return answer{}, fmt.Errorf("invalid request: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	switch req.Op {
	case "revoke":
		return n.revoke(ctx, req)
	case "replace":
		return n.replace(ctx, req)
	}
	return answer{}, fmt.Errorf("unknown op %q: use revoke or replace", req.Op)
}
