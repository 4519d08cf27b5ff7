package datadir

// A LockMode says how Lock locks a file.
type LockMode int

// The modes of Lock. The Try modes fail immediately if another process holds a conflicting lock; Exclusive waits.
const (
	TryShared LockMode = iota
	TryExclusive
	Exclusive
)

// Stat holds the Unix attributes of a file that fs.FileInfo lacks. It is zero on Windows.
type Stat struct {
	UID, GID      int
	Device, Links uint64 // the id of the file system's device, and the number of hard links
}
