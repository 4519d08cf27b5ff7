package admission

import (
	"context"
	"time"

	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// Terraform's states have a budget of their own. One would take most of that for other bodies, and
// Terraform retries only twice, so it is better served by waiting.
const (
	// StateBytes is how much memory the states may take that a node receives, forwards or saves.
	StateBytes = 128 << 20
	// SmallStateBytes of that are kept for small states, so that they need not wait for large ones.
	SmallStateBytes = 32 << 20
	// StateWait is how long an upload waits for room. Proxies commonly give up after a minute.
	StateWait = 50 * time.Second
	// While others wait, an upload is cut off if it takes StateStall for StateProgress bytes.
	StateStall    = 10 * time.Second
	StateProgress = 1 << 20
)

func newStateTransfers() *transfers {
	t := newTransfers(StateBytes)
	t.minAge, t.maxWait, t.reserve = StateStall, StateWait, SmallStateBytes
	return t
}

// ReceiveState makes room for all of a state before it is read, and keeps it until End.
func (t *Ticket) ReceiveState(ctx context.Context, bytes int) error {
	t.state = &transfer{budget: t.Control.states, client: t.Client, conn: t.Conn}
	if t.Control.states.wait(ctx, t.state, bytes) {
		return nil
	}
	return problem.New(wire.CodeOverloaded, "too many large states are on their way")
}

// StateProgressed says that StateProgress more bytes of the state have arrived.
func (t *Ticket) StateProgressed() {
	budget := t.Control.states
	budget.mu.Lock()
	defer budget.mu.Unlock()
	t.state.began = time.Now()
	budget.active.MoveToBack(t.state.element)
}

// StateReceived says that the state is here, and takes so many bytes. It is no longer cut off.
func (t *Ticket) StateReceived(bytes int) {
	budget := t.Control.states
	// take sets the size of the reservation. That can't fail here, because it does not grow.
	budget.take(t.state, min(bytes, t.state.bytes))
	budget.mu.Lock()
	defer budget.mu.Unlock()
	t.state.complete = true
}

// DropState gives the room back before End.
func (t *Ticket) DropState() {
	if t.state != nil {
		t.Control.states.end(t.state)
		t.state = nil
	}
}
