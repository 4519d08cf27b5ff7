package fencing

const (
	// readAheadBytes limits a Buffer. It is more than sockets usually hold, so a statement with a larger result would
	// keep running until the program reads on, even without the fence.
	readAheadBytes = 16 << 20
	// readAheadItems also limits a Buffer, but only in a transaction that the program has begun itself. There, no
	// commit is waiting for the rows to be read.
	readAheadItems = 1000
	// Overhead is the number of bytes that a Source adds to the size of each row, and of each value, as an estimate of
	// the memory that they take beyond their data.
	Overhead = 32
)

// A Source is the result of a running statement.
type Source[T any] interface {
	// Read returns the next item and its size in bytes. It returns false at the end, and after an error.
	Read() (item T, size int, ok bool)
	// Finish skips the remaining items, reports the statement's outcome to its Tx, and returns the error for the
	// program.
	Finish() error
}

// A Buffer reads a statement's result ahead of the program. The fence wraps a statement in auto-commit mode in a
// transaction, and can commit only after the last row. Reading ahead lets it commit immediately, as it would without
// the fence. A result larger than readAheadBytes is called a stream: the Buffer stays that far ahead of the program,
// and the commit has to wait.
type Buffer[T any] struct {
	tx     *Tx
	source Source[T] // nil once the statement has finished
	queue  []sized[T]
	size   int   // the total size of the items in queue, in bytes
	err    error // the result of source.Finish
}

type sized[T any] struct {
	item T
	size int
}

// ReadAhead reads the result of a statement of tx, up to the limit.
func ReadAhead[T any](tx *Tx, source Source[T]) *Buffer[T] {
	b := &Buffer[T]{tx: tx, source: source}
	b.fill()
	if b.source != nil {
		// The statement has answered, so it needs no more watching for a deadlock. But its result is still open:
		// register it as a stream, whose locks the job's later statements may wait for.
		tx.StopWatching()
		tx.openStream()
	}
	return b
}

// fill reads until the result ends or the buffer has readAheadBytes. In a transaction that the program has begun, it
// also stops after readAheadItems.
func (b *Buffer[T]) fill() {
	for b.source != nil && b.size < readAheadBytes && (b.tx.autoCommit || len(b.queue) <= readAheadItems) {
		item, size, ok := b.source.Read()
		if !ok {
			b.finish()
			return
		}
		b.queue = append(b.queue, sized[T]{item, size})
		b.size += size
	}
}

// finish finishes the statement. If the statement itself has failed, the program gets the buffered rows and then the
// error, as it would without the fence. After any other error, the rows are dropped.
func (b *Buffer[T]) finish() {
	source := b.source
	b.source = nil
	b.tx.closeStream()
	b.err = source.Finish()
	if b.err != nil && !IsStatementError(b.err) {
		b.queue = nil
	}
}

// Peek returns the next item, or false if none is left.
func (b *Buffer[T]) Peek() (item T, ok bool) {
	if len(b.queue) == 0 {
		return item, false
	}
	return b.queue[0].item, true
}

// Advance drops the item that Peek has returned.
func (b *Buffer[T]) Advance() {
	b.size -= b.queue[0].size
	clear(b.queue[:1])
	b.queue = b.queue[1:]
	if stream := b.tx.stream; stream != nil {
		stream.reads.Add(1) // shows the deadlock detection that the job is still reading
	}
	b.fill()
}

// Size returns the size of the items that have been read ahead.
func (b *Buffer[T]) Size() int { return b.size }

// Err returns the statement's error, once it has finished.
func (b *Buffer[T]) Err() error { return b.err }

// Close drops the remaining items, finishes the statement, and returns its error.
func (b *Buffer[T]) Close() error {
	if b.source != nil {
		b.finish()
	}
	b.queue = nil
	return b.err
}

// IsStatementError reports whether err is the database's answer to a statement, and has nothing to do with the fence.
// That is so if err itself has a SQLSTATE, and that is not one of the guard's refusals.
func IsStatementError(err error) bool {
	state := OwnSQLState(err)
	return state != "" && !isRefusal(state)
}
