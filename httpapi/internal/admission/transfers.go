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

const (
	// TransferBytes is how much memory the large bodies that are arriving may take at this
	// node, and the large answers that are being read as much again.
	TransferBytes = 64 << 20
	// largeTransfer is from which size on they count. How many small ones there are is bounded
	// by the connections.
	largeTransfer = 16 << 10
	// transferMinAge is how old a transfer must be before it can be aborted to free memory for another.
	transferMinAge = time.Second
	transferWait   = 2 * time.Second
)

// transfers are large bodies or answers on their way. They take as long as the client likes.
// When there is no room for another one, the oldest is cut off of the client that takes most: so
// clients that stop in the middle keep out nobody, and slow ones that are honest are served.
type transfers struct {
	minAge, maxWait time.Duration // see transferMinAge and transferWait
	reserve         int           // the room that large transfers leave free
	woken           Turnstile     // for those that wait: each transfer that ends wakes them all

	mu     sync.Mutex // guards all, and every transfer
	room   int
	taken  map[string]int // by each client
	active list.List      // the transfers that have memory (*transfer), oldest first
	freed  chan struct{}  // closed when there is more room; nil: nobody waits
}

type transfer struct {
	budget   *transfers
	client   string
	conn     net.Conn // nil in tests that have none
	began    time.Time
	bytes    int
	element  *list.Element // its element in transfers.active; nil while it has no memory
	isCut    bool
	complete bool // it has arrived completely, and can no longer be aborted
}

func newTransfers(room int) *transfers {
	return &transfers{minAge: transferMinAge, maxWait: transferWait, woken: NewTurnstile(StepItems), room: room, taken: map[string]int{}}
}

func (t *transfers) large(bytes int) bool { return bytes > t.reserve/4 }

// take makes room for a transfer that now takes so many bytes. If there is none, the channel
// is closed when that may have changed.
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
	spareSmall := false // a large one waits for other large ones
	for e := t.active.Front(); e != nil && t.large(bytes) && !spareSmall; e = e.Next() {
		spareSmall = t.large(e.Value.(*transfer).bytes)
	}
	missing := bytes - f.bytes - room
	for e := t.active.Front(); e != nil && missing > 0; e = e.Next() {
		candidate := e.Value.(*transfer)
		if time.Since(candidate.began) < t.minAge {
			break
		}
		// Skip f itself, complete transfers, spared small ones, and those of clients that have not reserved most.
		if candidate == f || candidate.complete || spareSmall && !t.large(candidate.bytes) || t.taken[candidate.client] < mostTaken {
			continue
		}
		missing -= candidate.bytes
		if !candidate.isCut {
			candidate.cut() // its memory is freed only when its request returns
		}
	}
	if t.freed == nil {
		t.freed = make(chan struct{})
	}
	return false, t.freed
}

// cut ends the connection, and drops what the kernel still has for its reader.
func (f *transfer) cut() {
	f.isCut = true
	if c, ok := f.conn.(interface{ SetLinger(seconds int) error }); ok {
		_ = c.SetLinger(0)
	}
	if f.conn != nil {
		f.conn.Close()
	}
}

func (t *transfers) end(f *transfer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f.element == nil {
		return
	}
	t.active.Remove(f.element)
	t.room += f.bytes
	if t.taken[f.client] -= f.bytes; t.taken[f.client] == 0 {
		delete(t.taken, f.client)
	}
	f.element, f.bytes = nil, 0
	if t.freed != nil {
		close(t.freed)
		t.freed = nil
	}
}

// wait is take, with some patience.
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

// transferring returns the transfer of the request's body or answer. If there is none, it creates one in budget.
func (t *Ticket) transferring(budget *transfers) *transfer {
	if t.large == nil {
		t.large = &transfer{budget: budget, client: t.Client, conn: t.Conn}
	}
	return t.large
}

// Transferred ends it.
func (t *Ticket) Transferred() {
	if t.large != nil {
		t.large.budget.end(t.large)
		t.large = nil
	}
}

// Receive makes room for a body that now takes so many bytes.
func (t *Ticket) Receive(ctx context.Context, bytes int) error {
	// A small body needs no reservation.
	if budget := t.Control.bodies; bytes < largeTransfer || budget.wait(ctx, t.transferring(budget), bytes) {
		return nil
	}
	return problem.New(wire.CodeOverloaded, "too many large bodies are on their way")
}

// TryReserve makes room for an answer if there is any now.
func (t *Ticket) TryReserve(bytes int) bool {
	if bytes < largeTransfer {
		return true
	}
	ok, _ := t.Control.answers.take(t.transferring(t.Control.answers), bytes)
	return ok
}

// Reserve makes room for an answer before it is put together.
func (t *Ticket) Reserve(ctx context.Context, bytes int) error {
	if budget := t.Control.answers; bytes < largeTransfer || budget.wait(ctx, t.transferring(budget), bytes) {
		return nil
	}
	return problem.New(wire.CodeOverloaded, "too many large answers are on their way")
}
