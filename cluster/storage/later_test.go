package storage

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

func TestNobodyIsToldToWipeALaterVersionsData(t *testing.T) {
	dir := stoppedDir(t)
	s := mustOpen(t, dir)
	header, err := proto.Marshal(&fsmpb.Record{Record: &fsmpb.Record_Header{Header: &fsmpb.Header{Version: 1000}}})
	if err != nil {
		t.Fatal(err)
	}
	sink, err := s.Snapshots.Create(1, 17, 2, raft.Configuration{}, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	_, err = sink.Write(append(binary.AppendUvarint([]byte("FENCEPOST\n"), uint64(len(header))), header...))
	if err := errors.Join(err, sink.Close(), s.Close()); err != nil {
		t.Fatal(err)
	}

	_, err = openDir(t, dir, "n1")
	if !errors.Is(err, fsm.ErrUnsupported) || strings.Contains(err.Error(), "wipe") {
		t.Errorf("got %v", err)
	}
}
