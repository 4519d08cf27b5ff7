package debuglog

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"fencepost/cluster/storage"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/check"
)

// shown are entries of every kind, and what a person sees of them.
func shown() (entries []storage.Entry, lines []string) {
	add := func(line string, e storage.Entry) {
		e.Index, e.Term = uint64(len(entries)+1), 2
		entries = append(entries, e)
		lines = append(lines, strings.TrimRight(fmt.Sprintf("%8d     2  %s", e.Index, line), " "))
	}
	command := func(line string, c *fsmpb.Command) { add(line, storage.Entry{Type: "command", Command: c}) }
	add(`configuration id-1=a:1 (voter), id-2=a:2 (nonvoter)`, storage.Entry{
		Type: "configuration", Servers: []storage.Server{{ID: "id-1", Addr: "a:1", Voter: true}, {ID: "id-2", Addr: "a:2"}},
	})
	add(`noop`, storage.Entry{Type: "noop"})
	command(`acquire       jobs/nightly holder="h 1" ttl=10s wait=1m0s slots=4 take=1 grace=5s "a":"b<" principal="p" key=k1 now=1.5s`, &fsmpb.Command{NowMs: 1500, Term: 2, Op: &fsmpb.Command_Acquire{Acquire: &fsmpb.Acquire{
		Name: "jobs/nightly", Holder: "h 1", TtlMs: 10_000, WaitMs: 60_000, Slots: 4, GraceMs: 5000, Principal: "p",
		Metadata: []*fsmpb.Pair{{Key: "a", Value: "b<"}}, Request: &fsmpb.Request{Key: "k1", Path: "x", Digest: []byte{1, 2}},
	}}})
	renewals := []*fsmpb.Renewal{{Name: "a", Token: 1 << 52, TtlMs: 1000}, {Name: "b", Token: 2}, {Name: "c", Token: 3}, {Name: "d", Token: 4}, {Name: "e", Token: 5}}
	command(`renew         a token=4503599627370496 ttl=1s b token=2 c token=3 d token=4 and 1 more`, &fsmpb.Command{Op: &fsmpb.Command_Renew{Renew: &fsmpb.Renew{Renewals: renewals}}})
	command(`release       a token=7 key=k2 (made by the server)`, &fsmpb.Command{Op: &fsmpb.Command_Release{Release: &fsmpb.Release{Name: "a", Token: 7, Request: &fsmpb.Request{Key: "k2", UntilMs: 5}}}})
	command(`cancel        a attempt=2 key=k3`, &fsmpb.Command{Op: &fsmpb.Command_Cancel{Cancel: &fsmpb.Cancel{Name: "a", Attempt: 2, Request: &fsmpb.Request{Key: "k3"}}}})
	command(`advance`, &fsmpb.Command{Op: &fsmpb.Command_Advance{Advance: &fsmpb.Advance{}}})
	command(`write         put r 40 bytes "00000000000000000000000000000000"... type="text/plain" delete s if_version=0 token=9 lease=a guard=held`, &fsmpb.Command{Op: &fsmpb.Command_Write{Write: &fsmpb.Write{
		Tokens: []*fsmpb.LeaseToken{{Token: 9, Lease: "a"}}, Guard: fsmpb.Guard_GUARD_HELD, Ops: []*fsmpb.WriteOp{
			{Kind: fsmpb.WriteOp_KIND_PUT, Key: "r", Value: bytes.Repeat([]byte("0"), 40), ContentType: "text/plain"},
			{Kind: fsmpb.WriteOp_KIND_DELETE, Key: "s", IfVersion: new(uint64)},
		},
	}}})
	command(`write         put b 3 bytes "\x00\n\xff" token=9`, &fsmpb.Command{Op: &fsmpb.Command_Write{Write: &fsmpb.Write{
		Tokens: []*fsmpb.LeaseToken{{Token: 9}}, Ops: []*fsmpb.WriteOp{{Kind: fsmpb.WriteOp_KIND_PUT, Key: "b", Value: []byte("\x00\n\xff")}},
	}}})
	command(`releases      a token=7; b token=8`, &fsmpb.Command{Op: &fsmpb.Command_Releases{Releases: &fsmpb.Releases{Releases: []*fsmpb.Release{{Name: "a", Token: 7}, {Name: "b", Token: 8}}}}})
	several := &fsmpb.Writes{Key: "k4", UntilMs: 5}
	for _, key := range []string{"a", "b", "c", "d", "e", "f"} {
		several.Writes = append(several.Writes, &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: 9}}, Ops: []*fsmpb.WriteOp{{Kind: fsmpb.WriteOp_KIND_FENCE, Key: key}}})
	}
	command(`writes        fence a token=9; fence b token=9; fence c token=9; fence d token=9; and 2 more key=k4 (made by the server)`, &fsmpb.Command{Op: &fsmpb.Command_Writes{Writes: several}})
	command(`set_node      n1 id=id-1 raft=a:1 http=a:2 voter=true cluster=c`, &fsmpb.Command{Op: &fsmpb.Command_SetNode{SetNode: &fsmpb.SetNode{
		ClusterId: "c", Node: &fsmpb.Node{Name: "n1", Id: "id-1", RaftAddr: "a:1", HttpAddr: "a:2", Voter: true},
	}}})
	command(`remove_node   n1 id=id-1`, &fsmpb.Command{Op: &fsmpb.Command_RemoveNode{RemoveNode: &fsmpb.RemoveNode{Name: "n1", Id: "id-1"}}})
	command(`tick          digest=00000000000000ff at=11`, &fsmpb.Command{Op: &fsmpb.Command_Tick{Tick: &fsmpb.Tick{Digest: 255, DigestIndex: 11, DigestVersion: 1}}})
	return entries, lines
}

// A line says of an entry of any kind what a person looks for.
func TestDebugLogText(t *testing.T) {
	entries, lines := shown()
	entries = append(entries, storage.Entry{Index: 99, Term: 2, Type: "command", Data: []byte("\xff"), Err: errors.New("no")})
	lines = append(lines, `      99     2  command       CANNOT BE DECODED: no (1 bytes "\xff")`)
	for i := range entries {
		var b bytes.Buffer
		w := bufio.NewWriter(&b)
		if err := errors.Join(writeEntryText(w, &entries[i]), w.Flush()); err != nil {
			t.Fatal(err)
		}
		if b.String() != strings.Repeat(" ", 8)+lines[i]+"\n" { // the first column has room for 16 digits
			t.Errorf("got  %swant %s", b.String(), lines[i])
		}
	}
}

func jsonDump(t *testing.T, entries []storage.Entry) string {
	t.Helper()
	var b bytes.Buffer
	w := bufio.NewWriter(&b)
	last := entries[len(entries)-1].Index
	writeInfoJSON(w, storage.Info{Node: "n1", First: 1, Last: last}, last)
	var err error
	for i := range entries {
		err = errors.Join(err, writeEntryJSON(w, &entries[i]))
	}
	if err := errors.Join(err, w.Flush()); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// What is printed in JSON is read back as it was, entries of every kind.
func TestDebugLogJSONIsReadBack(t *testing.T) {
	entries, _ := shown()
	text := jsonDump(t, entries)
	got, err := check.ReadEntries(strings.NewReader(text))
	if err != nil || len(got) != len(entries) {
		t.Fatalf("%d entries of %d, %v\n%s", len(got), len(entries), err, text)
	}
	for i, e := range got {
		want := entries[i]
		if e.Index != want.Index || e.Term != want.Term || (e.Command == nil) != (want.Command == nil) || !proto.Equal(e.Command, want.Command) {
			t.Errorf("got %v, want %v", e, want)
		}
	}
	if want := `{"index":5,"term":2,"type":"command","command":{"release":{"name":"a","token":"7","request":{"key":"k2","until_ms":"5"}}}}`; strings.Split(text, "\n")[5] != want {
		t.Errorf("the form has changed:\n%s\nwant\n%s", strings.Split(text, "\n")[5], want)
	}
	bad := append(entries[:2:2], storage.Entry{Index: 3, Term: 2, Type: "command", Data: []byte("\xff"), Err: errors.New("no")})
	if _, err := check.ReadEntries(strings.NewReader(jsonDump(t, bad))); err == nil || !strings.Contains(err.Error(), "entry 3: it could not be decoded: no") {
		t.Errorf("an entry that cannot be decoded: %v", err)
	}
}
