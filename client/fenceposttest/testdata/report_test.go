package report

import (
	"errors"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/client/fenceposttest"
)

var errStale = errors.New("a newer holder has written")

// store stands for your storage. It remembers the highest token that it has seen.
type store struct {
	token uint64
	text  string
}

func (s *store) save(token uint64, text string) error {
	if token < s.token {
		return errStale
	}
	s.token, s.text = token, text
	return nil
}

func TestALateWriteIsRefused(t *testing.T) {
	server := fenceposttest.Start(t)
	former, err := server.Client().Acquire(t.Context(), "report", client.TTL(10*time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	successor := server.Replace("report")

	var db store
	if err := db.save(successor.Token(), "new"); err != nil {
		t.Fatal(err)
	}
	if err := db.save(former.Token(), "late"); !errors.Is(err, errStale) || db.text != "new" {
		t.Errorf("the late write got %v, and left %q", err, db.text)
	}
}
