package main

import (
	"context"

	"gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"fencepost/client"
	"fencepost/guard"
)

// An entry is a row of the table entries.
type entry struct {
	ID    int64
	Label string
	Token uint64
}

type gormSession struct {
	db  guard.DB
	orm *gorm.DB
}

func openGORM(j job, prepare bool) (handle, error) {
	db, err := openPool(j)
	if err != nil {
		return nil, err
	}
	return newGORM(db, prepare)
}

func newGORM(db guard.DB, prepare bool) (handle, error) {
	dialector := mysql.New(mysql.Config{Conn: db.SQL})
	if db.Dialect == guard.Postgres {
		dialector = postgres.New(postgres.Config{Conn: db.SQL})
	}
	// With SkipDefaultTransaction, a write outside a transaction runs in auto-commit mode.
	orm, err := gorm.Open(dialector, &gorm.Config{PrepareStmt: prepare, SkipDefaultTransaction: true, Logger: logger.Discard})
	return gormSession{db: db, orm: orm}, err
}

func (s gormSession) bind(lease *client.Lease, resources []string) (handle, error) {
	fenced, err := s.db.Bind(context.Background(), lease, resources...)
	if err != nil {
		return nil, err
	}
	return newGORM(guard.DB{SQL: fenced, Dialect: s.db.Dialect}, s.orm.PrepareStmt)
}

func (s gormSession) close() { s.db.SQL.Close() }

func (s gormSession) transaction(options step, body func(session) error) error {
	return s.orm.Transaction(func(tx *gorm.DB) error {
		return body(gormSession{db: s.db, orm: tx})
	}, txOptions(options))
}

func (s gormSession) write(label string, token uint64) error {
	return s.orm.Create(&entry{Label: label, Token: token}).Error
}

func (s gormSession) read() error { return s.orm.Find(&[]entry{}, 1).Error }

func (s gormSession) exec(text string) error { return s.orm.Exec(text).Error }

func (s gormSession) query(text string) (value string, err error) {
	err = s.orm.Raw(text).Scan(&value).Error
	return value, err
}
