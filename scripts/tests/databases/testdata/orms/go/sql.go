package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"

	"fencepost/client"
	"fencepost/guard"
)

func (j job) postgresURL() string {
	return fmt.Sprintf("postgres://%s@127.0.0.1:%d/%s?sslmode=disable", j.User, j.Port, j.Database)
}

func openPool(j job) (guard.DB, error) {
	driver, source := "pgx", j.postgresURL()
	if j.Dialect != "postgres" {
		driver, source = "mysql", fmt.Sprintf("%s@tcp(127.0.0.1:%d)/%s?multiStatements=true", j.User, j.Port, j.Database)
	}
	pool, err := sql.Open(driver, source)
	if err != nil {
		return guard.DB{}, err
	}
	pool.SetMaxOpenConns(j.Pool)
	pool.SetMaxIdleConns(j.Pool)
	return guard.DB{SQL: pool, Dialect: guard.Dialect(j.Dialect)}, nil
}

func txOptions(s step) *sql.TxOptions {
	options := &sql.TxOptions{ReadOnly: s.ReadOnly}
	if s.Serializable {
		options.Isolation = sql.LevelSerializable
	}
	return options
}

// A sqlSession uses database/sql without an ORM.
type sqlSession struct {
	db guard.DB
	on interface {
		Exec(string, ...any) (sql.Result, error)
		QueryRow(string, ...any) *sql.Row
	}
	depth int // of transactions and savepoints
}

func openSQL(j job) (handle, error) {
	db, err := openPool(j)
	return sqlSession{db: db, on: db.SQL}, err
}

func (s sqlSession) bind(lease *client.Lease, resources []string) (handle, error) {
	fenced, err := s.db.Bind(context.Background(), lease, resources...)
	return sqlSession{db: guard.DB{SQL: fenced, Dialect: s.db.Dialect}, on: fenced}, err
}

func (s sqlSession) close() { s.db.SQL.Close() }

func (s sqlSession) transaction(options step, body func(session) error) error {
	s.depth++
	if s.depth > 1 {
		return s.savepoint(body)
	}
	tx, err := s.db.SQL.BeginTx(context.Background(), txOptions(options))
	if err != nil {
		return err
	}
	defer tx.Rollback()
	s.on = tx
	if err := body(s); err != nil {
		return err
	}
	return tx.Commit()
}

func (s sqlSession) savepoint(body func(session) error) error {
	savepoint := fmt.Sprint("SAVEPOINT level", s.depth)
	if err := s.exec(savepoint); err != nil {
		return err
	}
	if err := body(s); err != nil {
		return errors.Join(err, s.exec("ROLLBACK TO "+savepoint))
	}
	return s.exec("RELEASE " + savepoint)
}

func (s sqlSession) write(label string, token uint64) error {
	insert := "INSERT INTO entries (label, token) VALUES (?, ?)"
	if s.db.Dialect == guard.Postgres {
		insert = "INSERT INTO entries (label, token) VALUES ($1, $2)"
	}
	_, err := s.on.Exec(insert, label, token)
	return err
}

func (s sqlSession) read() error {
	var e entry
	err := s.on.QueryRow("SELECT id, label, token FROM entries WHERE id = 1").Scan(&e.ID, &e.Label, &e.Token)
	if errors.Is(err, sql.ErrNoRows) {
		return nil
	}
	return err
}

func (s sqlSession) exec(text string) error {
	_, err := s.on.Exec(text)
	return err
}

func (s sqlSession) query(text string) (value string, err error) {
	err = s.on.QueryRow(text).Scan(&value)
	return value, err
}
