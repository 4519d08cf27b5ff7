package load

import (
	"context"
	"crypto/rand"
	"fmt"
)

// Work is the kind of operation that callers repeat.
type Work string

const (
	Write          Work = "write"
	LargeWrite     Work = "write 1 KiB"
	AcquireRelease Work = "acquire and release"
	Read           Work = "read"
	Acquire        Work = "acquire"
	HandOff        Work = "hand-off" // from the start of a release until the waiter has the lock
)

const (
	valueBytes      = 256
	largeValueBytes = 1024
	namesPerCaller  = 8
)

// A caller is one goroutine's work. No two callers share a lock or a key.
type caller struct {
	prepare func(ctx context.Context, count int) error // before each operation, and not measured; may be nil
	operate func(ctx context.Context, count int) error
	held    Lock // nil, or a lock to release when the turn is over
}

// newCaller does the part of the work that is not measured.
func newCaller(ctx context.Context, work Work, client Client, number int) (*caller, error) {
	switch work {
	case Write:
		return newWriter(ctx, client, fmt.Sprint("write/", number), valueBytes)
	case LargeWrite:
		return newWriter(ctx, client, fmt.Sprint("write/", number), largeValueBytes)
	case AcquireRelease:
		return newAcquirer(ctx, client, fmt.Sprint("acquire/", number))
	case Acquire:
		return newLoneAcquirer(client, fmt.Sprint("acquire/", number))
	case Read:
		return newReader(ctx, client, fmt.Sprint("read/", number))
	}
	return nil, fmt.Errorf("unknown work %q", work)
}

func newWriter(ctx context.Context, client Client, prefix string, size int) (*caller, error) {
	keys, err := prepareNames(client, prefix)
	if err != nil {
		return nil, err
	}
	lock, err := acquireForKeys(ctx, client, prefix)
	if err != nil {
		return nil, err
	}
	value := randomValue(size)
	write := func(ctx context.Context, count int) error {
		return lock.Write(ctx, keys[count%len(keys)], value)
	}
	return &caller{operate: write, held: lock}, nil
}

func newAcquirer(ctx context.Context, client Client, prefix string) (*caller, error) {
	locks, err := prepareNames(client, prefix)
	if err != nil {
		return nil, err
	}
	acquireAndRelease := func(ctx context.Context, count int) error {
		lock, err := client.Acquire(ctx, locks[count%len(locks)])
		if err != nil {
			return err
		}
		return lock.Release(ctx)
	}
	// Writers and readers also make a first call here. Without it, all callers of a new client would
	// open a connection at once, and their TLS handshakes would last into the measurement.
	return &caller{operate: acquireAndRelease}, acquireAndRelease(ctx, 0)
}

func newReader(ctx context.Context, client Client, prefix string) (*caller, error) {
	keys := names(prefix)
	// The keys exist if an earlier turn has written them. Any other cause of an error will also fail the writes.
	if client.Read(ctx, keys[len(keys)-1]) != nil {
		if err := writeOnce(ctx, client, prefix); err != nil {
			return nil, err
		}
	}
	read := func(ctx context.Context, count int) error { return client.Read(ctx, keys[count%len(keys)]) }
	return &caller{operate: read}, nil
}

// writeOnce gives each key under the prefix a value.
func writeOnce(ctx context.Context, client Client, prefix string) error {
	writer, err := newWriter(ctx, client, prefix, valueBytes)
	if err != nil {
		return err
	}
	for i := range namesPerCaller {
		if err := writer.operate(ctx, i); err != nil {
			return err
		}
	}
	return writer.held.Release(ctx)
}

// acquireForKeys takes the same lock in every turn, because a key in fencepost belongs to one lease name.
func acquireForKeys(ctx context.Context, client Client, prefix string) (Lock, error) {
	name := prefix + "/lock"
	if err := client.Prepare(name); err != nil {
		return nil, err
	}
	return client.Acquire(ctx, name)
}

// names returns the locks or keys that one caller uses in turn.
func names(prefix string) []string {
	all := make([]string, namesPerCaller)
	for i := range all {
		all[i] = fmt.Sprint(prefix, "/", i)
	}
	return all
}

func prepareNames(client Client, prefix string) ([]string, error) {
	all := names(prefix)
	for _, name := range all {
		if err := client.Prepare(name); err != nil {
			return nil, err
		}
	}
	return all, nil
}

func randomValue(size int) []byte {
	value := make([]byte, size)
	rand.Read(value)
	return value
}
