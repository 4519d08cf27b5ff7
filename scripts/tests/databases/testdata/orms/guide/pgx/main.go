package main

import (
	"cmp"
	"context"
	"log"
	"os"

	"github.com/jackc/pgx/v5/pgxpool"

	"fencepost/client"
	fencedpgx "fencepost/integrations/pgx"
)

func main() {
	pool, err := pgxpool.New(context.Background(), os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	c, err := client.New([]string{cmp.Or(os.Getenv("FENCEPOST_ENDPOINTS"), "http://127.0.0.1:7001")})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	err = c.Do(context.Background(), "payroll", func(ctx context.Context, lease *client.Lease) error {
		db, err := fencedpgx.Bind(ctx, pool, lease, "orders")
		if err != nil {
			return err
		}
		defer db.Close()

		_, err = db.Exec(ctx, "UPDATE orders SET state = 'paid' WHERE id = $1", 7)
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
}
