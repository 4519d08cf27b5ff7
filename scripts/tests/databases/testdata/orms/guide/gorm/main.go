package main

import (
	"cmp"
	"context"
	"database/sql"
	"log"
	"os"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"fencepost/client"
	"fencepost/guard"
)

// auditPlugin pays the order, so the test fails if the job lacks it.
type auditPlugin struct{}

func (auditPlugin) Name() string { return "audit" }

func (auditPlugin) Initialize(db *gorm.DB) error {
	return db.Callback().Update().Before("gorm:update").Register("audit", func(db *gorm.DB) { db.Statement.SetColumn("state", "paid") })
}

func openGORM(pool *sql.DB) (*gorm.DB, error) {
	db, err := gorm.Open(postgres.New(postgres.Config{Conn: pool}), &gorm.Config{})
	if err != nil {
		return nil, err
	}
	return db, db.Use(auditPlugin{})
}

func main() {
	pool, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	c, err := client.New([]string{cmp.Or(os.Getenv("FENCEPOST_ENDPOINTS"), "http://127.0.0.1:7001")})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	err = c.Do(context.Background(), "payroll", func(ctx context.Context, lease *client.Lease) error {
		fenced, err := guard.DB{SQL: pool, Dialect: guard.Postgres}.Bind(ctx, lease, "orders")
		if err != nil {
			return err
		}
		defer fenced.Close() // ends the scope, and leaves pool open

		db, err := openGORM(fenced)
		if err != nil {
			return err
		}
		return db.Table("orders").Where("id = ?", 7).Update("state", "not audited").Error
	})
	if err != nil {
		log.Fatal(err)
	}
}
