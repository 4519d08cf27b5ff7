package admission

import (
	"container/list"
	"context"
	"net"
	"sync"
	"time"

	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// This file limits the memory of transfers: large request bodies that are being received, and large answers that are
// being sent.
//
// The budgets are Control.bodies and Control.answers. Uploads of Terraform states have a third budget, which is the
// only one with a reserve.

const (
	// TransferBytes is a node's memory budget for large bodies. Large answers have a second budget of the same size.
	TransferBytes = 64 << 20
	// largeTransfer is the size from which a body or answer counts against its budget. Smaller ones are bounded by the
	// number of connections.
	largeTransfer = 16 << 10
	// transferMinAge is how old a transfer must be before it can be aborted to free memory for another.
	transferMinAge = time.Second
	// transferWait is how long a transfer waits for memory.
	transferWait = 2 * time.Second
)

// transfers is a memory budget, with the transfers that use it. A transfer may take as long as its client likes while
// there is enough memory. When memory runs short, the oldest transfers of the client that uses most are aborted. So
// clients that stall in the middle can't lock others out, and clients that are merely slow are still served.
type transfers struct {
	minAge, maxWait time.Duration // see transferMinAge and transferWait
	reserve         int           // the bytes that only small transfers may use (see large); 0 except for Terraform states
	woken           Turnstile     // all waiting transfers wake when one ends; this lets only a few at a time continue

	mu     sync.Mutex     // guards the fields below, and the fields of every transfer
	room   int            // the bytes that are free
	taken  map[string]int // the bytes that each client has reserved
	active list.List      // the transfers that have memory (*transfer), oldest first
	freed  chan struct{}  // is closed when a transfer ends; nil if no transfer has had to wait since
}

// A transfer is the memory reservation of one body or answer.
type transfer struct {
	budget   *transfers
	client   string
	conn     net.Conn      // nil if there is no connection to close
	began    time.Time     // when it first got memory, or when a Terraform state last made progress
	bytes    int           // how much is reserved
	element  *list.Element // its element in transfers.active; nil while it has no memory
	aborted  bool
	complete bool // it has arrived completely, and can no longer be aborted
}

func newTransfers(room int) *transfers {
	return &transfers{minAge: transferMinAge, maxWait: transferWait, woken: NewTurnstile(StepItems), room: room, taken: map[string]int{}}
}

// large reports whether a transfer of this size is too large to use the reserve: more than a quarter of it. Without a
// reserve, every transfer is. This is unrelated to the constant largeTransfer.
func (t *transfers) large(bytes int) bool { return bytes > t.reserve/4 }

// take tries to set the reservation of f to bytes, and reports whether it could. If memory is short, it aborts old
// transfers to free some, and returns a channel that is closed when the next transfer ends.
func (t *transfers) take(f *transfer, bytes int) (ok bool, freed <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	room := t.room
	if t.large(bytes) {
		room = max(0, room-t.reserve)
	}
	if growth := bytes - f.bytes; growth <= room {
		t.room -= growth
		t.taken[f.client] += growth
		f.bytes = bytes
		if f.element == nil {
			f.began, f.element = time.Now(), t.active.PushBack(f)
		}
		return true, nil
	}
	// Memory is short. Only the clients that have reserved most can lose a transfer.
	mostTaken := 0
	for _, taken := range t.taken {
		mostTaken = max(mostTaken, taken)
	}
	// spareSmall becomes true if the new size is large, and some active transfer is large too. f then aborts only large
	// transfers.
	spareSmall := false
	for e := t.active.Front(); e != nil && t.large(bytes) && !spareSmall; e = e.Next() {
		spareSmall = t.large(e.Value.(*transfer).bytes)
	}
	// Abort transfers, oldest first, until their memory covers what is missing.
	missing := bytes - f.bytes - room
	for e := t.active.Front(); e != nil && missing > 0; e = e.Next() {
		candidate := e.Value.(*transfer)
		if time.Since(candidate.began) < t.minAge {
			break // all later transfers are younger still
		}
		if candidate == f || candidate.complete {
			continue
		}
		sparedAsSmall := spareSmall && !t.large(candidate.bytes)
		if sparedAsSmall || t.taken[candidate.client] < mostTaken {
			continue
		}
		missing -= candidate.bytes
		if !candidate.aborted {
			candidate.abort() // its memory is freed only when its request returns
		}
	}
	if t.freed == nil {
		t.freed = make(chan struct{})
	}
	return false, t.freed
}

// abort closes the transfer's connection. A linger time of 0 makes the kernel drop unsent data, too.
func (f *transfer) abort() {
	f.aborted = true
	if c, ok := f.conn.(interface{ SetLinger(seconds int) error }); ok {
		_ = c.SetLinger(0)
	}
	if f.conn != nil {
		f.conn.Close()
	}
}

// end frees the memory of f, and wakes the transfers that wait for memory.
func (t *transfers) end(f *transfer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f.element == nil {
		return
	}
	t.active.Remove(f.element)
	t.room += f.bytes
	t.taken[f.client] -= f.bytes
	if t.taken[f.client] == 0 {
		delete(t.taken, f.client)
	}
	f.element, f.bytes = nil, 0
	if t.freed != nil {
		close(t.freed)
		t.freed = nil
	}
}

// wait retries take until it succeeds, maxWait has passed, or ctx is done. It reports whether f got the memory.
func (t *transfers) wait(ctx context.Context, f *transfer, bytes int) bool {
	ok, freed := t.take(f, bytes)
	if ok {
		return true
	}
	poll := time.Tick(transferMinAge / 4) // other transfers may become old enough to be aborted
	for deadline := time.Now().Add(t.maxWait); !ok && time.Now().Before(deadline); ok, freed = t.take(f, bytes) {
		select {
		case <-freed:
		case <-poll:
		case <-ctx.Done():
		}
		t.woken.Pass()
		if ctx.Err() != nil {
			return false
		}
	}
	return ok
}

// transferIn returns the transfer of the request's body or answer. If there is none, it creates one in budget.
func (t *Ticket) transferIn(budget *transfers) *transfer {
	if t.transfer == nil {
		t.transfer = &transfer{budget: budget, client: t.Client, conn: t.Conn}
	}
	return t.transfer
}

// FreeTransfer frees the memory that ReserveBody, ReserveAnswer or TryReserveAnswer has reserved, if any.
func (t *Ticket) FreeTransfer() {
	if t.transfer != nil {
		t.transfer.budget.end(t.transfer)
		t.transfer = nil
	}
}

// ReserveBody reserves memory for a request body whose buffer has grown to bytes in total. It waits briefly for the
// memory, and returns an overloaded error if it gets none.
func (t *Ticket) ReserveBody(ctx context.Context, bytes int) error {
	if bytes < largeTransfer {
		return nil
	}
	if budget := t.Control.bodies; budget.wait(ctx, t.transferIn(budget), bytes) {
		return nil
	}
	return problem.New(wire.CodeOverloaded, "too many large bodies are on their way")
}

// TryReserveAnswer is like ReserveAnswer, but does not wait. It reports whether the answer may be sent.
func (t *Ticket) TryReserveAnswer(bytes int) bool {
	if bytes < largeTransfer {
		return true
	}
	ok, _ := t.Control.answers.take(t.transferIn(t.Control.answers), bytes)
	return ok
}

// ReserveAnswer reserves memory for an answer before it is built. It waits briefly for the memory, and returns an
// overloaded error if it gets none.
func (t *Ticket) ReserveAnswer(ctx context.Context, bytes int) error {
	if bytes < largeTransfer {
		return nil
	}
	if budget := t.Control.answers; budget.wait(ctx, t.transferIn(budget), bytes) {
		return nil
	}
	return problem.New(wire.CodeOverloaded, "too many large answers are on their way")
}
