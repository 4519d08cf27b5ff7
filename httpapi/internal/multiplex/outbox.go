package multiplex

import "sync"

// idleBytes is the most buffer space that Trim leaves to an Outbox.
const idleBytes = 16 << 10

// An Outbox gathers the messages for one connection, so that all that arrive during a write share the next write. Its
// user limits how much is queued. The zero value is ready for use, and the methods are safe for concurrent use.
type Outbox struct {
	mu      sync.Mutex // guards what follows
	queued  []byte     // the messages for the next write
	units   int64      // the sum of their units
	spare   []byte     // the buffer of the previous write, which becomes the next queued
	writing bool       // Flush is running
}

// Add queues a copy of a message, which stands for at least one unit of work. If Add returns true, it is the first
// message of a write, and the caller must see to it that Flush is called.
func (o *Outbox) Add(message []byte, units int64) (mustFlush bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	mustFlush = o.units == 0 && !o.writing
	o.queued = append(o.queued, message...)
	o.units += units
	return mustFlush
}

// Flush calls write with the queued messages and their units, until the queue is empty. That includes the messages
// that are added meanwhile. If another call is already doing that, Flush returns at once.
func (o *Outbox) Flush(write func(messages []byte, units int64)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.units > 0 && !o.writing {
		messages, units := o.queued, o.units
		o.queued, o.units, o.spare = o.spare[:0], 0, nil
		o.writing = true
		o.mu.Unlock()
		write(messages, units)
		o.mu.Lock()
		o.spare, o.writing = messages, false
	}
}

// Trim frees large buffers, unless they are in use. Call it when the connection has nothing in flight.
func (o *Outbox) Trim() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.units == 0 && cap(o.queued)+cap(o.spare) > idleBytes {
		o.queued, o.spare = nil, nil
	}
}
