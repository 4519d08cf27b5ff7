package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// A damaged page, or a file that became shorter, under a node that runs: bbolt panics,
// or is stopped by the machine. The process ends with the reason.
func TestP9_DamageUnderARunningNode(t *testing.T) {
	for what, spoil := range map[string]func(f *os.File) error{
		"pages are zero": func(f *os.File) error {
			_, err := f.WriteAt(make([]byte, 1<<20), 2*int64(os.Getpagesize()))
			return err
		},
		"the file is cut": func(f *os.File) error { return f.Truncate(2 * int64(os.Getpagesize())) },
	} {
		t.Run(what, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "raft.db")
			bolt, err := raftboltdb.NewBoltStore(path)
			if err != nil {
				t.Fatal(err)
			}
			var ended string
			s := &checksumStore{bolt, newDisk(hclog.NewNullLogger(), newGauge(), func(why string) { ended = why })}
			for i := range 1000 { // more than one page of them
				if err := setValue(bolt, fmt.Append(nil, "key", i), make([]byte, 100)); err != nil {
					t.Fatal(err)
				}
			}
			f, err := os.OpenFile(path, os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			if err := spoil(f); err != nil {
				t.Fatal(err)
			}
			if _, err := s.Get([]byte("key500")); err == nil || !strings.Contains(ended, "raft.db is damaged") {
				t.Errorf("%v, ended %q", err, ended)
			}
		})
	}
}

// What is stored comes back as it was, and what has no checksum is refused.
func TestP9_Checksums(t *testing.T) {
	mem := raft.NewInmemStore()
	var ended string
	s := &checksumStore{mem, newDisk(hclog.NewNullLogger(), newGauge(), func(why string) { ended = why })}
	if err := errors.Join(s.SetUint64([]byte("n"), 7), s.Set([]byte("to"), []byte("n1:7101"))); err != nil {
		t.Fatal(err)
	}
	n, err := s.GetUint64([]byte("n"))
	to, err2 := s.Get([]byte("to"))
	if errors.Join(err, err2) != nil || n != 7 || string(to) != "n1:7101" {
		t.Errorf("%d %q %v %v", n, to, err, err2)
	}
	if _, err := s.Get([]byte("none")); err == nil || ended != "" {
		t.Errorf("a value that is not there: %v, ended %q", err, ended)
	}

	if err := mem.Set([]byte("bare"), []byte("n1:7101")); err != nil {
		t.Fatal(err)
	}
	if b, err := s.Get([]byte("bare")); err == nil || !strings.Contains(ended, "bare differs from its checksum") {
		t.Errorf("a value without a checksum: %q %v, ended %q", b, err, ended)
	}
}

// Each bit of an entry flips, one after the other, while the node runs: the entry is refused, and the
// process ends.
func TestP9_AnyFlippedBitOfAnEntry(t *testing.T) {
	b := newJournalBench(t)
	want := raft.Log{Index: 1, Term: 2, Type: raft.LogConfiguration, Data: []byte("data"), Extensions: []byte("x"), AppendedAt: time.Unix(1, 2)}
	b.put(t, &want)
	b.j.shrinkCache(1, 1)
	var got raft.Log
	if err := b.j.GetLog(1, &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v %v, want %+v", got, err, want)
	}
	p := b.j.locations[0]
	for at := p.offset; at < p.offset+p.length; at++ {
		for bit := range 8 {
			b.ended = ""
			b.files.files[p.fileID].pending[at] ^= 1 << bit
			if err := b.j.GetLog(1, new(raft.Log)); err == nil || !strings.Contains(b.ended, "differs from its checksum") {
				t.Errorf("with bit %d of byte %d flipped: %v, ended %q", bit, at, err, b.ended)
			}
			b.files.files[p.fileID].pending[at] ^= 1 << bit
		}
	}
}
