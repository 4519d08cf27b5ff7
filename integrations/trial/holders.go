package trial

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"fencepost/client"
)

// history is the key that all holders write to. Each adds lines to what it has read.
const history = "history"

// Work writes with the token until a write is refused as stale. A program calls it once it holds its lease. Work
// deliberately does not check whether the lease has been lost.
func Work(c *client.Client, token uint64) {
	ctx := context.Background()
	for n := 0; ; n++ {
		var before []byte
		k, err := c.Get(ctx, history)
		if err == nil {
			before = k.Value
		}
		line := fmt.Sprintf("%d-%d", token, n)
		if err == nil || errors.Is(err, client.ErrNotFound) {
			_, err = c.Put(ctx, history, append(before, line+"\n"...), client.Write{Token: token})
		}
		switch {
		case err == nil:
			fmt.Println("wrote", line)
		case errors.Is(err, client.ErrStale):
			fmt.Println("refused", line)
			return
		default: // it may have been written
			fmt.Fprintln(os.Stderr, err)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// Holders runs a program in three processes, and checks that no holder writes after its successor has, and that no
// write is lost. The program must call Work whenever it gets the lease.
//
// During the test, Holders kills the cluster's leader, pauses a holder until another has taken over, and kills a
// holder.
func Holders(t *testing.T, program string) {
	c := Start(t)
	p := c.Processes()
	for range 3 {
		p.Start(program)
	}
	wrote := func(l Line) bool { return strings.HasPrefix(l.Text, "wrote") }
	p.Await("a first holder writes", 0, wrote)
	c.KillLeader(func() { p.Await("a holder writes after a failover", len(p.Lines()), wrote) })

	stopped := p.Await("a holder writes", len(p.Lines()), wrote).By
	p.Stop(stopped)
	byAnother := func(l Line) bool { return wrote(l) && l.By != stopped }
	c.KillLeader(func() { p.Await("another holder takes over from one that is stopped", len(p.Lines()), byAnother) })
	from := len(p.Lines())
	p.Continue(stopped)
	p.Await("the stopped holder is refused", from, func(l Line) bool { return l.By == stopped && strings.HasPrefix(l.Text, "refused") })

	killed := p.Await("a holder writes", len(p.Lines()), wrote).By
	p.Kill(killed)
	p.Await("another holder takes over from one that was killed", len(p.Lines()), func(l Line) bool { return wrote(l) && l.By != killed })

	for i := range p.all {
		p.Kill(i)
	}
	k, err := c.Client.Get(t.Context(), history)
	if err != nil {
		t.Fatal(err)
	}
	holders, err := judge(strings.Fields(string(k.Value)), p.Lines())
	if err != nil {
		t.Error(err)
	}
	if holders < 3 {
		t.Errorf("there were %d holders, want 3 at least", holders)
	}
}

// judge counts the holders of a history. The error says where one wrote after the next had, or over what
// another had written.
func judge(written []string, said []Line) (holders int, err error) {
	var newest uint64
	found := map[string]bool{}
	for _, line := range written {
		var token uint64
		if _, e := fmt.Sscanf(line, "%d-", &token); e != nil {
			err = errors.Join(err, fmt.Errorf("%q: %w", line, e))
		}
		if token < newest {
			err = errors.Join(err, fmt.Errorf("token %d wrote after token %d", token, newest))
		}
		if token > newest {
			holders, newest = holders+1, token
		}
		found[line] = true
	}
	for _, l := range said {
		if line, ok := strings.CutPrefix(l.Text, "wrote "); ok && !found[line] {
			err = errors.Join(err, fmt.Errorf("write %s of process %d was lost", line, l.By))
		}
	}
	return holders, err
}
