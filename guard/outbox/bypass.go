package outbox

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"database/sql"
	"encoding/base32"
	"errors"
	"fmt"

	"fencepost/guard"
	"fencepost/internal/fencing"
)

// This file detects commands that were inserted into the outbox without calling the guard. The guard refuses older
// tokens, so the tokens of a resource's commands normally never decrease.

// ErrBypassed is the error for a command whose token is older than that of the previous command, which means that it
// was added without calling the guard. The command blocks its resource until it is skipped with [Outbox.Skip]. An older
// token is legitimate, and causes no error, if an operator has lowered the resource's watermark.
var ErrBypassed = errors.New("its token is older than that of the command before it: it was added without the guard")

// A command's key, by which its receiver detects duplicates, is random text followed by a checksum of that text and the
// command's token. The checksum shows that Outbox.Add wrote the row, and so that the guard accepted the token. It is in
// the key because the tables of released versions have no column for it. It detects mistakes, not forgery.
const (
	keyRandomLen   = 20 // characters, of five bits each
	keyChecksumLen = 6
)

func newKey(t guard.Token) string { return withChecksum(rand.Text()[:keyRandomLen], t) }

func withChecksum(random string, t guard.Token) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %s", random, t.Number, t.Lease))
	return random + base32.StdEncoding.EncodeToString(sum[:])[:keyChecksumLen]
}

func hasChecksum(c Command) bool {
	return len(c.Key) > keyRandomLen && c.Key == withChecksum(c.Key[:keyRandomLen], c.Token)
}

// checkNotBypassed returns ErrBypassed for a command that the guard would have refused.
func (o Outbox) checkNotBypassed(ctx context.Context, c Command, lastSent guard.Token) error {
	// The command is fine if its token is of another lease or has not decreased, or if Add has written it.
	if c.Token.Lease != lastSent.Lease || c.Token.Number >= lastSent.Number || hasChecksum(c) {
		return nil
	}
	// The token has decreased, and the key has no checksum: the row was inserted by plain SQL, or by Add in version
	// 0.2.0 or older. That is legitimate only if the watermark has been lowered or deleted.
	watermark, err := o.watermark(ctx, c.Resource)
	if err == nil && (watermark.Lease != lastSent.Lease || watermark.Number < lastSent.Number) {
		return nil // it was lowered or deleted
	}
	bypassed := fmt.Errorf("%w. If you have lowered the watermark instead, delete the resource's row in fencepost_outbox_sent", ErrBypassed)
	if err != nil {
		return fmt.Errorf("%w (reading the watermark failed: %w)", bypassed, err)
	}
	return bypassed
}

// watermark returns the zero Token if the resource has none.
func (o Outbox) watermark(ctx context.Context, resource string) (t guard.Token, err error) {
	query := "SELECT lease, token FROM fencepost_watermarks WHERE resource = ?"
	if o.DB.Dialect == guard.Postgres {
		// fencepost.resolve maps all names of a table to one resource. Version 0.1.0 did not install it.
		var resolves bool
		if err := o.DB.SQL.QueryRowContext(ctx, "SELECT pg_catalog.to_regproc('fencepost.resolve') IS NOT NULL").Scan(&resolves); err != nil {
			return t, err
		}
		query = "SELECT lease, token FROM fencepost.watermarks WHERE resource = $1"
		if resolves {
			query = "SELECT lease, token FROM fencepost.watermarks WHERE resource = fencepost.resolve($1, current_schemas(false))"
		}
	}
	if o.DB.Dialect == guard.MariaDB || o.DB.Dialect == guard.MySQL {
		t.Lease, t.Number, err = fencing.InnoDBWatermark(ctx, o.DB.SQL, resource)
	} else {
		err = o.DB.SQL.QueryRowContext(ctx, query, resource).Scan(&t.Lease, &t.Number)
	}
	if errors.Is(err, sql.ErrNoRows) {
		return guard.Token{}, nil
	}
	return t, err
}
