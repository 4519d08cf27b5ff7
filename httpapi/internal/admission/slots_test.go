package admission

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// The bodies of those that wait take only so much memory. When it is used up, whoever is last in
// the order is turned away, and not whoever comes last.
func TestP15_WaitingRequestsAreBounded(t *testing.T) {
	p := newSlotPool(0)
	p.room = 100
	first, last := p.takeOrQueue("x", 5, 60), p.takeOrQueue("x", 9, 40)
	urgent := p.takeOrQueue("x", 1, 30)
	if admitted, ok := receive(last.decided); !ok || admitted {
		t.Errorf("the last in the order was decided: %v, admitted: %v; want turned away", ok, admitted)
	}
	if late := p.takeOrQueue("x", 9, 20); len(late.decided) != 1 {
		t.Error("one that is last itself still waits")
	}
	p.release()
	p.withdraw(first)
	if admitted, _ := receive(urgent.decided); !admitted || p.room != 100 || p.free != 0 {
		t.Errorf("admitted: %v; room for %d, %d free", admitted, p.room, p.free)
	}
}

func receive(c chan bool) (got, ok bool) {
	select {
	case got = <-c:
		return got, true
	default:
		return false, false
	}
}

// However many requests one client has, another one's comes next.
func TestP15_ClientsAreServedInTurn(t *testing.T) {
	p := newSlotPool(1)
	p.takeOrQueue("x", 0, 0) // the only place
	var waiting []*applicant
	for _, client := range []string{"greedy", "greedy", "greedy", "greedy", "a", "a", "b"} {
		waiting = append(waiting, p.takeOrQueue(client, 0, 0))
	}
	var order []string
	admitted := func() {
		t.Helper()
		p.release()
		for i, a := range waiting {
			if ok, decided := receive(a.decided); decided && ok {
				order = append(order, a.client)
				waiting = slices.Delete(waiting, i, i+1)
				return
			}
		}
		t.Fatal("nobody got the place")
	}
	admitted()
	admitted()
	waiting = append(waiting, p.takeOrQueue("late", 0, 0))
	for len(waiting) > 0 {
		admitted()
	}
	if got, want := strings.Join(order, " "), "greedy a b late greedy a greedy greedy"; got != want {
		t.Errorf("order %s\nwant  %s", got, want)
	}
	if len(p.turns) != 0 {
		t.Errorf("%d clients are remembered", len(p.turns))
	}
}

// A client that asks for more than its share of a busy node gets its share, though many of its
// requests give up.
func TestP15_WhoAsksForMuchGetsItsShare(t *testing.T) {
	p := newSlotPool(1)
	p.takeOrQueue("", 0, 0)
	others := map[string]*applicant{}
	type request struct {
		*applicant
		since int
	}
	var busy []request
	served := 0
	for step := range 2000 { // in each, one request is served
		for _, c := range []string{"a", "b", "c", "d"} {
			if others[c] == nil {
				others[c] = p.takeOrQueue(c, 0, 0)
			}
		}
		if step%2 == 0 { // it asks for half of the places; its share is a fifth
			busy = append(busy, request{p.takeOrQueue("busy", 0, 0), step})
		}
		if step-busy[0].since > 100 {
			p.withdraw(busy[0].applicant)
			busy = busy[1:]
		}
		p.release()
		for c, a := range others {
			if _, decided := receive(a.decided); decided {
				others[c] = nil
			}
		}
		busy = slices.DeleteFunc(busy, func(r request) bool {
			_, decided := receive(r.decided)
			if decided && step >= 1000 {
				served++
			}
			return decided
		})
	}
	if served < 190 || served > 210 {
		t.Errorf("got %d of 1000 places, want a fifth", served)
	}
}

func TestTheClassAndTheSizeChooseThePlaces(t *testing.T) {
	c := New()
	for _, tt := range []struct {
		class Class
		bytes int
		want  Class
	}{
		{Renewal, SmallBytes, Renewal}, {Renewal, SmallBytes + 1, Common}, {Renewal, HeavyBytes, Heavy},
		{Batch, SmallBytes, Renewal}, {Batch, HeavyBytes, Batch},
		{Ending, SmallBytes, Ending}, {Ending, SmallBytes + 1, Common},
		{Keys, HeavyBytes - 1, Keys}, {Keys, HeavyBytes, Heavy}, {Common, HeavyBytes, Heavy}, {Heavy, 0, Heavy},
		{Probe, HeavyBytes, 0}, {Unqueued, HeavyBytes, 0},
	} {
		if c.slotsFor(tt.class, tt.bytes) != c.slots[tt.want] {
			t.Errorf("class %d with %d bytes does not get the places of class %d", tt.class, tt.bytes, tt.want)
		}
	}
}

func TestATicketGivesEverythingBack(t *testing.T) {
	c := New()
	free := c.slots[Common].free
	ticket := &Ticket{Control: c, Client: "a"}
	if err := errors.Join(ticket.AwaitSlot(t.Context(), Common, 0, nil, nil), ticket.CountLongLived(1), ticket.CountUpload(), ticket.ReserveAnswer(t.Context(), 1<<20)); err != nil {
		t.Fatal(err)
	}
	if other := (&Ticket{Control: c, Client: "a"}); other.CountLongLived(1) == nil {
		t.Error("a second request of the client may stay")
	}
	ticket.End()
	if c.slots[Common].free != free || len(c.clients.open) > 0 || len(c.uploads) > 0 || c.answers.room != TransferBytes {
		t.Errorf("%d of %d places are free, %d clients open, %d uploads, room for %d", c.slots[Common].free, free, len(c.clients.open), len(c.uploads), c.answers.room)
	}
}
