// Package storage is what a node has on its disk: Raft's log, its term and vote, and snapshots.
//
// Open gives Raft a Store. What is below it, from Raft down to the disk:
//
//	superseded.go     drops a log that a snapshot from the leader contradicts
//	asynclog.go       a leader's followers write an entry while the leader still does
//	watchdog.go       ends the process if a write hangs; flushes.go tells whether the disk is slow
//	journal.go        the log, in a row of files that cost one flush for each append: journallist.go
//	                  says which files there are, journalfile.go what is in one, and journaldir.go
//	                  keeps them in the data directory (helddir.go); journaltail.go tells damage from a torn write
//	checksumstore.go  the term, the vote, and the list of the journal's files: raft.db (raft-boltdb),
//	                  with checksums
//	snapshotstore.go  Raft's snapshots, flushed step by step, and removed if they fail
//	disk.go           a full disk is waited for, and any other failure ends the process
//
// A node that has lost something would break its promises (P9), so Open checks everything
// first: check.go, and boltpages.go for the pages of raft.db. Simulated nodes share the part in
// cluster/internal/logcheck. While a node runs, missing.go finds the files that were deleted or truncated under it.
//
// OpenLog reads the log of a stopped node and changes nothing: storedlog.go, from the files in
// storedfiles.go and storedsnapshots.go. The indexes that clients know can differ from Raft's;
// publicindex.go finds out by how much.
package storage
