package transport

import (
	"errors"
	"io"
	"testing"

	"github.com/hashicorp/raft"
)

func TestEvenACopyAnswersProbesOfAnyID(t *testing.T) {
	withNode(t, func(t *testing.T, n *scriptedNode) {
		n.isCopy.Store(true)
		for _, id := range []raft.ServerID{"n1", "n2"} {
			answer := <-n.send(&raft.RequestPreVoteRequest{RPCHeader: headerAt(id, "new:1 hello")})
			if answer.Error != nil {
				t.Fatal(answer.Error)
			}
			expect(t, "the note", string(noteOf(answer.Response.(*raft.RequestPreVoteResponse).RPCHeader)), "hello from new:1")
		}
		_, heard := n.transport.Routes()
		expect(t, "the address of n2", heard["n2"], "new:1")
	})
}

func TestAProbeReturnsOnlyTheAddresseesOwnNote(t *testing.T) {
	for name, c := range map[string]struct {
		at     raft.ServerAddress
		answer raft.RPCHeader
		note   string
		err    error
	}{
		"the addressee": {"a:1", headerAt("n2", "a:1 answer"), "answer", nil},
		"another node":  {"a:1", headerAt("n3", "a:1 answer"), "", ErrWrongNode},
		"nobody":        {"a:1", raft.RPCHeader{}, "", io.EOF},
		"no address":    {NoAddress("n2"), headerOf("n2"), "", errNoAddress},
	} {
		withNode(t, func(t *testing.T, n *scriptedNode) {
			onSend(n, func(_ raft.ServerID, _ *raft.RequestPreVoteRequest, r *raft.RequestPreVoteResponse) error {
				if c.answer.ID == nil {
					return io.EOF
				}
				r.RPCHeader = c.answer
				return nil
			})
			_, note, err := n.transport.Probe("n2", c.at, []byte("question"))
			if string(note) != c.note || !errors.Is(err, c.err) {
				t.Errorf("%s: got %q, %v", name, note, err)
			}
		})
	}
}
