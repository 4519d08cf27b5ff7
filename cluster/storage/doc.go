// Package storage keeps a node's Raft data on disk: the log, the current term and vote, and the Raft snapshots.
//
// The package uses these words:
//
//   - The journal is our own write-ahead log, which holds the Raft log in preallocated files of a fixed size.
//   - A record is what one append writes to a journal file: a header and a batch of entries.
//   - A generation is a random number that marks the current records of a journal file. A reused file gets a new
//     generation, which invalidates the records that are left from its earlier use.
//   - The active file is the journal file to which entries are appended. A listed file belongs to the log. A spare
//     file no longer does, and is kept for reuse.
//   - A torn write is one of which only a part reached the disk, because the machine crashed. Damage is a change to
//     data that had been written completely.
//   - A tail is the remains of an unreadable record after the last intact record of a journal file.
//   - raft.db is a bbolt database with a few values, called settings: the term, the vote, the id of the node that
//     owns the log, and the list of the journal's files.
//   - node.json holds the node's identity: its name, its id, and whether it has created a log.
//   - A public index is the index that clients see: Raft's index plus an offset, the base, which restores and
//     recoveries raise.
//
// Open returns the Store that Raft uses. Its layers, from Raft down to the disk, are:
//
//	superseded.go     drops a log that a snapshot from the leader contradicts
//	asynclog.go       lets a leader replicate an entry while its own disk is still writing the entry
//	watchdog.go       exits the process if a write hangs; flushes.go detects a slow disk
//	journal.go        the journal; journallist.go manages its list of files, journalfile.go has the
//	                  file format, journaldir.go and helddir.go access the data directory, and
//	                  journaltail.go distinguishes damage from a torn write
//	checksumstore.go  the settings in raft.db (raft-boltdb), with checksums
//	snapshotstore.go  Raft's snapshots, which are flushed in steps, and removed if writing fails
//	disk.go           handles write errors: the node survives a full disk, and exits on other failures
//
// A node that has lost votes or entries could undo acknowledged writes (P9). So Open first verifies all files, in
// check.go, and the pages of raft.db, in boltpages.go. The checks that simulated nodes also run are in
// cluster/internal/logcheck. While a node runs, missing.go detects files that were deleted or truncated.
//
// OpenLog reads the log of a stopped node and changes nothing: see storedlog.go, storedfiles.go and
// storedsnapshots.go. publicindex.go works out the public index of each entry in such a log.
package storage
