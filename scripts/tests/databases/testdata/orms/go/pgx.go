package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"fencepost/client"
	fencedpgx "fencepost/integrations/pgx"
)

// A pgxSession has a *pgxpool.Pool, a *fencedpgx.Pool or a pgx.Tx.
type pgxSession struct {
	on interface {
		Begin(context.Context) (pgx.Tx, error)
		Exec(context.Context, string, ...any) (pgconn.CommandTag, error)
		QueryRow(context.Context, string, ...any) pgx.Row
	}
}

type pgxPool interface {
	BeginTx(context.Context, pgx.TxOptions) (pgx.Tx, error)
	Close()
}

func openPgx(j job) (handle, error) {
	pool, err := pgxpool.New(context.Background(), fmt.Sprint(j.postgresURL(), "&pool_max_conns=", j.Pool))
	return pgxSession{pool}, err
}

func (s pgxSession) bind(lease *client.Lease, resources []string) (handle, error) {
	if outer, ok := s.on.(*fencedpgx.Pool); ok {
		fenced, err := outer.Bind(context.Background(), lease, resources...)
		return pgxSession{fenced}, err
	}
	fenced, err := fencedpgx.Bind(context.Background(), s.on.(*pgxpool.Pool), lease, resources...)
	return pgxSession{fenced}, err
}

func (s pgxSession) close() { s.on.(pgxPool).Close() }

func (s pgxSession) transaction(options step, body func(session) error) error {
	inTx := func(tx pgx.Tx) error { return body(pgxSession{tx}) }
	pool, ok := s.on.(pgxPool)
	if !ok {
		return pgx.BeginFunc(context.Background(), s.on, inTx)
	}
	var txOptions pgx.TxOptions
	if options.ReadOnly {
		txOptions.AccessMode = pgx.ReadOnly
	}
	if options.Serializable {
		txOptions.IsoLevel = pgx.Serializable
	}
	return pgx.BeginTxFunc(context.Background(), pool, txOptions, inTx)
}

func (s pgxSession) write(label string, token uint64) error {
	_, err := s.on.Exec(context.Background(), "INSERT INTO entries (label, token) VALUES ($1, $2)", label, token)
	return err
}

func (s pgxSession) read() error {
	var e entry
	err := s.on.QueryRow(context.Background(), "SELECT id, label, token FROM entries WHERE id = 1").Scan(&e.ID, &e.Label, &e.Token)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	return err
}

func (s pgxSession) exec(text string) error {
	_, err := s.on.Exec(context.Background(), text)
	return err
}

func (s pgxSession) query(text string) (string, error) {
	var value any
	err := s.on.QueryRow(context.Background(), text).Scan(&value)
	return fmt.Sprint(value), err
}
