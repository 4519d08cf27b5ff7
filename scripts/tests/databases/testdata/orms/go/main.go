// The runner carries out the jobs of the ORM tests through Go's adapters. ../README.md has the protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"strings"

	"fencepost/client"
)

type job struct {
	Dialect  string
	Port     int
	User     string
	Database string
	Pool     int
	Steps    []step
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: runner gorm|gorm-prepared|database-sql|pgx")
	}
	if err := serve(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func serve(adapter string) error {
	c, err := client.New(strings.Split(os.Getenv("FENCEPOST_ENDPOINTS"), ","))
	if err != nil {
		return err
	}
	defer c.Close()
	jobs := json.NewDecoder(os.Stdin)
	answers := json.NewEncoder(os.Stdout)
	for {
		var j job
		err := jobs.Decode(&j)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		pool, err := open(adapter, j)
		if err != nil {
			return err
		}
		answer := carryOut(context.Background(), c, pool, j.Steps)
		pool.close()
		if err := answers.Encode(answer); err != nil {
			return err
		}
	}
}

func open(adapter string, j job) (handle, error) {
	switch adapter {
	case "gorm", "gorm-prepared":
		return openGORM(j, adapter == "gorm-prepared")
	case "database-sql":
		return openSQL(j)
	case "pgx":
		return openPgx(j)
	}
	return nil, errors.New("unknown adapter " + adapter)
}
