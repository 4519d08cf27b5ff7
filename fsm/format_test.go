package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"fencepost/fsm/fsmpb"
)

// A later format may have no field that this version lacks, and still change what entries do.
func TestP14_ALaterFormatIsUnknown(t *testing.T) {
	later := useFormatOf(Understands + 1)
	if got := Needs(later); got != Understands+1 {
		t.Errorf("the entry needs format %d, want %d", got, Understands+1)
	}
	if _, err := Decode(encoded(t, later)); !errors.Is(err, ErrUnsupported) {
		t.Errorf("decoding the entry: got %v, want %v", err, ErrUnsupported)
	}
	s := New()
	s.format = Understands + 1
	if _, err := ReadSnapshot(bytes.NewReader(snapshotBytes(t, s))); !errors.Is(err, ErrUnsupported) {
		t.Errorf("reading the snapshot: got %v, want %v", err, ErrUnsupported)
	}
}

// The way back to an older version leads through a backup, so a backup has nothing of format 4.
func TestABackupHasNoOwnerTokens(t *testing.T) {
	r := newScriptRun(t)
	for _, line := range []string{
		"use-format 4", "set-node n id=i cluster=c understands=4", "acquire db holder=a ttl=1h as=A", "put k token=A value=v",
		"release db token=A", "acquire db holder=a ttl=1h", "delete-prefix k", "backup",
	} {
		r.command(line, nil)
	}
	if k, _ := r.s.Key("k"); k.ownerToken == 0 {
		t.Fatalf("the key has no owner token: %+v", k)
	}
	if len(r.backupKeys) != 1 || r.backupKeys[0].OwnerToken != 0 || r.backupKeys[0].Lease != "db" {
		t.Errorf("the backup has %v, want the owner without its token", r.backupKeys)
	}
}

func TestP11_TheEntriesOfAnUnblockHaveOneOutcome(t *testing.T) {
	r := newScriptRun(t)
	block := func(prefix string, count int) (names []string) {
		for i := range count {
			names = append(names, fmt.Sprint(prefix, i))
			r.command("acquire "+names[i]+" holder=h ttl=1h", nil)
		}
		if err := r.s.Jump(Jump{}); err != nil {
			t.Fatal(err)
		}
		r.next = r.s.Index() + 1
		return names
	}
	unblock := func(key string, names []string, more bool) *fsmpb.Unblocking {
		c := &fsmpb.Unblock{Names: names, RestoreFloor: r.s.RestoreFloor(), More: more, Request: &fsmpb.Request{Key: key, Path: "unblock"}}
		o, _, err := r.s.Apply(r.s.Index()+1, 1, &fsmpb.Command{Op: &fsmpb.Command_Unblock{Unblock: c}})
		if err != nil {
			t.Fatal(err)
		}
		r.next++
		return o.Unblocking
	}
	names := block("a", MaxUnblock+3)
	unblock("whole", names[:MaxUnblock], true)
	unblock("whole", names[:MaxUnblock], true) // a retry begins again
	if got := unblock("whole", names[MaxUnblock:][:1], false); got.Count != MaxUnblock+1 || len(got.Names) != MaxUnblock || got.More {
		t.Errorf("got %d freed and %d listed, want %d and %d", got.Count, len(got.Names), MaxUnblock+1, MaxUnblock)
	}
	if got := unblock("whole", names[MaxUnblock:], false); got.Count != MaxUnblock+1 {
		t.Errorf("a retry of the finished request has freed %d, want %d", got.Count, MaxUnblock+1)
	}

	unblock("half", names[MaxUnblock+1:][:1], true)
	later := block("b", 1)
	if got := unblock("half", later, false); got.Count != 1 || r.s.BlockedMS(later[0]) == 0 {
		t.Errorf("a request from before a restore has freed a name that this restore blocks: %v", got)
	}
}
