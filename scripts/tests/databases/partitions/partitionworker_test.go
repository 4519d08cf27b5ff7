package partitions

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/client/partition"
	"fencepost/guard"
	"fencepost/scripts/testkit/testtools"
)

const partitionCount = 256

// Each partition has the items 1 to supply.items. Nothing but the guard keeps an item from being
// in results twice.
const partitionTables = `
ALTER DATABASE postgres SET idle_in_transaction_session_timeout = '3s';
CREATE TABLE supply (items int); INSERT INTO supply VALUES (1);
CREATE TABLE checkpoints (part int PRIMARY KEY, item int);
CREATE TABLE results (part int, item int, token bigint);
INSERT INTO checkpoints SELECT generate_series(0, 255), 0;`

// commitItems processes the items after $2, and moves the checkpoint.
const commitItems = `
WITH added AS (INSERT INTO results SELECT $1, generate_series($2::int + 1, items), $3 FROM supply)
UPDATE checkpoints SET item = supply.items FROM supply WHERE part = $1 RETURNING item`

// The test starts this program again for each worker, with a job as its argument.
type job struct {
	Source    string // of its database
	Endpoints []string
	Worker    int
}

func TestMain(m *testing.M) {
	if len(os.Args) != 3 || os.Args[1] != "worker" {
		testtools.Main(m)
		return
	}
	var j job
	if err := json.Unmarshal([]byte(os.Args[2]), &j); err != nil {
		log.Fatal(err)
	}
	if err := workOnPartitions(j); err != nil {
		log.Fatal(err)
	}
}

// workOnPartitions is a worker process. It prints "WHAT PARTITION TOKEN" for what happens.
func workOnPartitions(j job) error {
	pool, err := sql.Open("pgx", j.Source)
	if err != nil {
		return err
	}
	pool.SetMaxOpenConns(4)
	pool.SetMaxIdleConns(4)
	db := guard.DB{SQL: pool, Dialect: guard.Postgres}
	c, err := client.New(j.Endpoints)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	return partition.Run(ctx, c, "items", partitionCount, func(ctx context.Context, p *partition.Partition) error {
		return consume(ctx, db, p)
	}, partition.Holder(fmt.Sprint(j.Worker)))
}

// consume reads the checkpoint once, and keeps it in memory. It is careless on purpose: it also
// commits after a loss, as a process does that was paused between its last check and its write.
func consume(ctx context.Context, db guard.DB, p *partition.Partition) error {
	resource, done := fmt.Sprint("results/", p.Index()), 0
	say := func(what string) { fmt.Println(what, p.Index(), p.Token()) }
	if err := db.Do(ctx, resource, guard.Of(p), func(tx *sql.Tx) error {
		return tx.QueryRow("SELECT item FROM checkpoints WHERE part = $1", p.Index()).Scan(&done)
	}); err != nil {
		return err
	}
	say("started")
	defer say("returned")
	for last := ""; ; {
		select {
		case <-time.After(2*time.Second + rand.N(6*time.Second)):
		case <-p.Finishing():
			last = "finished"
		case <-ctx.Done():
			last = "lost"
		}
		err := db.Do(context.Background(), resource, guard.Of(p), func(tx *sql.Tx) error {
			return tx.QueryRow(commitItems, p.Index(), done, int64(p.Token())).Scan(&done)
		})
		switch {
		case errors.Is(err, guard.ErrStale) && ctx.Err() == nil:
			say("robbed") // of a lease that it was still told it held
			return err
		case errors.Is(err, guard.ErrStale):
			say("refused")
			return nil
		case err != nil:
			return err // the outcome may be unknown, so the next call reads the checkpoint again
		case last != "":
			say(last)
			return nil
		}
	}
}
