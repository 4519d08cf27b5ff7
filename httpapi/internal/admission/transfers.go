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
	// transferHead is how long a transfer may take before another one can push it out, and
	// transferWait how long that other one waits for room.
	transferHead = time.Second
	transferWait = 2 * time.Second
)

// transfers are large bodies or answers on their way. They take as long as the client likes.
// When there is no room for another one, the oldest is cut off of the client that takes most: so
// clients that stop in the middle keep out nobody, and slow ones that are honest are served.
type transfers struct {
	head, patience time.Duration // see transferHead and transferWait
	reserve        int           // the room that large transfers leave free
	woken          Turnstile     // for those that wait: each transfer that ends wakes them all

	mu    sync.Mutex // guards all, and every transfer
	room  int
	taken map[string]int // by each client
	under list.List      // of *transfer, the oldest first
	freed chan struct{}  // closed when there is more room; nil: nobody waits
}

type transfer struct {
	all    *transfers
	client string
	conn   net.Conn // nil in tests that have none
	began  time.Time
	bytes  int
	place  *list.Element // nil: it has no room yet
	isCut  bool
	whole  bool // it has arrived, and keeps its room
}

func newTransfers(room int) *transfers {
	return &transfers{head: transferHead, patience: transferWait, woken: NewTurnstile(StepItems), room: room, taken: map[string]int{}}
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
	if by := bytes - f.bytes; by <= room {
		t.room -= by
		t.taken[f.client] += by
		f.bytes = bytes
		if f.place == nil {
			f.began, f.place = time.Now(), t.under.PushBack(f)
		}
		return true, nil
	}
	most := 0
	for _, taken := range t.taken {
		most = max(most, taken)
	}
	spareSmall := false // a large one waits for other large ones
	for e := t.under.Front(); e != nil && t.large(bytes) && !spareSmall; e = e.Next() {
		spareSmall = t.large(e.Value.(*transfer).bytes)
	}
	missing := bytes - f.bytes - room
	for e := t.under.Front(); e != nil && missing > 0; e = e.Next() {
		oldest := e.Value.(*transfer)
		if time.Since(oldest.began) < t.head {
			break
		}
		if oldest == f || oldest.whole || spareSmall && !t.large(oldest.bytes) || t.taken[oldest.client] < most {
			continue
		}
		missing -= oldest.bytes
		if !oldest.isCut {
			oldest.cut() // its memory is free when its request has ended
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
	if f.place == nil {
		return
	}
	t.under.Remove(f.place)
	t.room += f.bytes
	if t.taken[f.client] -= f.bytes; t.taken[f.client] == 0 {
		delete(t.taken, f.client)
	}
	f.place, f.bytes = nil, 0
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
	look := time.Tick(transferHead / 4) // others grow old
	for bound := time.Now().Add(t.patience); !ok && time.Now().Before(bound); ok, freed = t.take(f, bytes) {
		select {
		case <-freed:
		case <-look:
		case <-ctx.Done():
		}
		t.woken.Pass()
		if ctx.Err() != nil {
			return false
		}
	}
	return ok
}

// transferring is the transfer of the request's body or answer.
func (t *Ticket) transferring(of *transfers) *transfer {
	if t.large == nil {
		t.large = &transfer{all: of, client: t.Client, conn: t.Conn}
	}
	return t.large
}

// Transferred ends it.
func (t *Ticket) Transferred() {
	if t.large != nil {
		t.large.all.end(t.large)
		t.large = nil
	}
}

// Receive makes room for a body that now takes so many bytes.
func (t *Ticket) Receive(ctx context.Context, bytes int) error {
	if all := t.Control.bodies; bytes < largeTransfer || all.wait(ctx, t.transferring(all), bytes) {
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
	if all := t.Control.answers; bytes < largeTransfer || all.wait(ctx, t.transferring(all), bytes) {
		return nil
	}
	return problem.New(wire.CodeOverloaded, "too many large answers are on their way")
}
