package admission

import (
	"context"
	"time"

	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// This file limits the memory of Terraform states that are being uploaded. Each upload is a transfer. States
// have their own budget, because a single one could take most of the budget for other bodies. An upload also waits
// much longer for memory than other bodies do, because Terraform retries a refused request only twice.
//
// A budget lists its transfers in active, oldest first. When memory is short, it closes the connections of transfers
// that are older than minAge and not yet complete. A Ticket stands for one request, and t.state is its transfer.

const (
	// StateBytes is the memory budget for the states that a node is receiving, forwarding or saving.
	StateBytes = 128 << 20
	// SmallStateBytes is the part of StateBytes that is reserved for small states, so that they need not wait for
	// large ones.
	SmallStateBytes = 32 << 20
	// StateWait is how long an upload waits for memory. Proxies commonly time out after a minute.
	StateWait = 50 * time.Second
	// While other uploads wait for memory, an upload may be disconnected if it needs longer than StateStall to send
	// StateProgress bytes.
	StateStall    = 10 * time.Second
	StateProgress = 1 << 20
)

func newStateTransfers() *transfers {
	t := newTransfers(StateBytes)
	t.minAge, t.maxWait, t.reserve = StateStall, StateWait, SmallStateBytes
	return t
}

// ReserveState reserves memory for a whole state before it is read, and waits for that if necessary. The memory stays
// reserved until FreeState or End.
func (t *Ticket) ReserveState(ctx context.Context, bytes int) error {
	t.state = &transfer{budget: t.Control.states, client: t.Client, conn: t.Conn}
	if t.Control.states.wait(ctx, t.state, bytes) {
		return nil
	}
	return problem.New(wire.CodeOverloaded, "too many large states are on their way")
}

// StateProgressed records that another StateProgress bytes of the state have arrived. It resets the upload's age, so
// that the upload is not disconnected as stalled.
func (t *Ticket) StateProgressed() {
	budget := t.Control.states
	budget.mu.Lock()
	defer budget.mu.Unlock()
	t.state.began = time.Now()
	budget.active.MoveToBack(t.state.element)
}

// StateReceived records that the whole state has arrived, and shrinks its reservation to bytes. From now on, the
// upload is not disconnected to free memory for others.
func (t *Ticket) StateReceived(bytes int) {
	budget := t.Control.states
	// take sets the size of the reservation. That can't fail here, because it does not grow.
	budget.take(t.state, min(bytes, t.state.bytes))
	budget.mu.Lock()
	defer budget.mu.Unlock()
	t.state.complete = true
}

// FreeState frees the memory that ReserveState has reserved, if any, without waiting for End.
func (t *Ticket) FreeState() {
	if t.state != nil {
		t.Control.states.end(t.state)
		t.state = nil
	}
}
