package events

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
)

// Whatever a server sends as a stream of events, a watch ends with an error or at its end, and
// its position never goes back.
func FuzzStream(f *testing.F) {
	for _, s := range []string{
		"retry: 1000\nid: 3\n\n", "event: granted\ndata: {\"index\":4,\"kind\":\"granted\",\"name\":\"a\"}\nid: 4\n\n",
		"event: compacted\ndata: {\"reached\":4,\"oldest\":9}\n\n", "data: {\ndata: }\n\n", ": note\n\n", "id\n\nid:x\n\n", "id: 5\n\nid: 4\n\n",
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var c Cursor
		var last uint64
		checkPosition := func() {
			if c.done < last {
				t.Fatalf("back from %d to %d", last, c.done)
			}
			last = c.done
		}
		err := c.Read(bytes.NewReader(data), Handler{Line: checkPosition, Message: func() {}, Event: func(Event) bool { return true }})
		checkPosition()
		if err == nil || !errors.Is(err, io.EOF) && err.Error() == "" {
			t.Fatalf("ended with %v", err)
		}
	})
}

func TestAnEntryThatWasCutIsDeliveredOnce(t *testing.T) {
	event := func(index int, name, id string) string {
		return fmt.Sprintf("data: {\"index\":%d,\"name\":%q}\n%s\n", index, name, id)
	}
	log := event(5, "a", "") + event(5, "b", "") + event(5, "c", "id: 5\n") + event(6, "d", "id: 6\n")
	for cut := range len(log) {
		c := After(4)
		got := ""
		h := Handler{Line: func() {}, Message: func() {}, Event: func(e Event) bool {
			got += e.Name
			return true
		}}
		for _, connection := range []string{log[:cut], log[:cut/2], log} {
			if err := c.Read(strings.NewReader(connection), h); err != io.EOF {
				t.Fatalf("cut at %d: %v", cut, err)
			}
		}
		if position, _ := c.Position(); got != "abcd" || position != 6 {
			t.Errorf("cut at %d: got %q up to %d, want abcd up to 6", cut, got, position)
		}
	}
}
