package datadir

// A LockMode says how a file is locked.
type LockMode int

// The modes of Lock. Those with Try fail at once if another process has the lock.
const (
	TryShared LockMode = iota
	TryExclusive
	Exclusive
)

// Stat is what Unix knows about a file beyond fs.FileInfo. It is zero on Windows.
type Stat struct {
	UID, GID      int
	Device, Links uint64
}
