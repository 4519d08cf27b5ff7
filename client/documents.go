package client

import (
	"encoding/base64"

	"fencepost/httpapi/wire"
)

// This file has aliases for the JSON bodies of the HTTP API (package wire), so that applications need to import only
// this package. go doc does not show the fields of an alias, so each comment lists them.
// TestTheReferenceNeedsNoSecondImport keeps the lists complete.
//
// After a restore or recovery, a lease from before it "blocks" its name: nobody can acquire that name until the
// lease's TTL and grace would have ended, because the former holder may still be working. Client.Unblock ends that early.

// Acquired describes a lease that was just granted. Its fields are:
//
//   - Name, Holder string: the name of the lease, and the holder's label
//   - Token uint64: the fencing token
//   - TTLMS uint64: the TTL in milliseconds
//   - ExpiresInMS, WaitedMS uint64: the lease lasts for their sum in milliseconds, counted from when the request
//     was sent
//   - PreviousToken, OldestToken uint64: see [Lease.PreviousToken] and [Lease.OldestToken]
//   - Slots, Take uint64: how many slots the lease has, and how many of them this holder takes
//   - Metadata map[string]string: see [Metadata]
type Acquired = wire.Acquired

// RenewedLease describes a lease that was just renewed. Its fields are:
//
//   - Name string, Token uint64: the lease
//   - TTLMS uint64: the TTL in milliseconds
//   - ExpiresInMS uint64: how many milliseconds the lease lasts, counted from when the request was sent
type RenewedLease = wire.Renewed

// A Renewal names one lease for [Client.RenewMany]. Its fields are:
//
//   - Name string, Token uint64: the lease
//   - TTLMS uint64: a new TTL in milliseconds; 0 keeps the current one
type Renewal = wire.Renewal

// A RenewResult is the result of one [Renewal]. Its fields are:
//
//   - Name string, Token uint64: the lease
//   - ExpiresInMS uint64: how many milliseconds the lease lasts, counted from when the request was sent
//   - Code [Code]: why the renewal was refused; empty if it succeeded
//   - Reason string: with [CodeLeaseLost], how the lease ended, such as [ReasonExpired]
type RenewResult = wire.RenewResult

// A LeaseStatus describes a lease that is held, or has ended recently. Its fields are:
//
//   - Name string
//   - Held bool: whether anybody holds it
//   - Holders []LeaseHolder: all current holders
//   - Holder, Token, TTLMS, ExpiresInMS, Renewals, Metadata: as in LeaseHolder, for the holder whose lease ends
//     first
//   - LastToken uint64: the newest token of the lease
//   - Slots, Free uint64: how many slots it has, and how many can be acquired now
//   - QueueLength uint64: how many wait for it
//   - Waiters []LeaseWaiter: the first 100 of them, in order; [Client.ListLeases] leaves it empty
//   - GraceMS uint64: for how many more milliseconds nobody can acquire it, because it has expired; see [Grace]
//   - Blocked bool: GraceMS is due to a lease from before a restore, which blocks the name; see [Client.Unblock]
type LeaseStatus = wire.Lease

// A LeaseHolder is one holder of a lease. Its fields are:
//
//   - Holder string: its label
//   - Token uint64: its fencing token
//   - Take uint64: how many slots it has
//   - TTLMS, ExpiresInMS uint64: its TTL, and the time that is left, in milliseconds
//   - Renewals uint64: how often it has renewed
//   - Metadata map[string]string: see [Metadata]
type LeaseHolder = wire.Holder

// A LeaseWaiter is somebody who waits for a lease. Its fields are:
//
//   - Holder string: its label
//   - Ticket uint64: its place in the queue; the lowest goes first
//   - Slots, Take uint64: what it asked for with [Slots] and [Take]
//   - WaitMS uint64: for how many more milliseconds it waits
//   - Metadata map[string]string: see [Metadata]
type LeaseWaiter = wire.Waiter

// A LeaseList is one page of [Client.ListLeases]. Its fields are:
//
//   - Leases []LeaseStatus
//   - Next string: the After of the following [Page]; empty on the last page
type LeaseList = wire.Leases

// A PutResult is the result of [Client.Put]. Its fields are:
//
//   - Key string
//   - Version uint64: the key's new version, for [Write.If]
//   - Watermark uint64: the key refuses tokens below this
type PutResult = wire.Put

// A DeleteResult is the result of [Client.Delete]. Its fields are:
//
//   - Key string
//   - Deleted bool: false if the key had no value
//   - Watermark uint64: the key refuses tokens below this
type DeleteResult = wire.Deleted

// A FenceResult is the result of [Client.Fence]. Its fields are:
//
//   - Key string
//   - Watermark uint64: the key refuses tokens below this
type FenceResult = wire.Fenced

// A TxnRequest is a transaction for [Client.Txn]. Set either Token or Tokens. Its fields are:
//
//   - Ops []TxnOp: 1 to 128 operations, in which no key occurs twice
//   - Token uint64: the fencing token of all operations
//   - Lease string: if set, Token must belong to this lease
//   - Tokens map[string]uint64: a token for each of several leases, by name; each operation then names its Lease
//   - Guard string: string([Held]) or string([Latest]), the default
type TxnRequest = wire.TxnRequest

// A TxnOp is one operation of a transaction. Make it with [PutOp], [DeleteOp], [FenceOp] or [CheckOp].
// Its fields are:
//
//   - Op string: what to do, such as [OpPut]
//   - Key string
//   - ValueBase64 *string, ContentType string: the value of a put, in standard base64, and its content type
//   - IfVersion *uint64: if set, the key must have this version; 0 means that it must have no value
//   - Lease string: with several tokens, the lease that writes this key
//   - Open bool: a key that is created or moved belongs to no lease
//   - To string: the lease that a move gives the key to
//   - Force bool: move the key without a token of the lease that it belongs to
type TxnOp = wire.TxnOp

// TxnDone is the result of a transaction. Its fields are:
//
//   - Version uint64: the new version of all keys that it put
//   - Results []TxnResult: one for each operation
type TxnDone = wire.Txn

// A TxnResult is what one operation of a transaction did. Its fields are:
//
//   - Op, Key string: the operation
//   - Version uint64: the key's version afterwards; 0 if it has no value
//   - Deleted bool: whether a value was deleted
//   - Watermark uint64: the key refuses tokens below this
type TxnResult = wire.TxnResult

// DeletedPrefix is what [Client.DeletePrefix] has deleted, or in a dry run would delete. That call works in steps of
// one request each, and a DeletedPrefix describes one step or the total. Its fields are:
//
//   - Count, Bytes uint64: the number of keys, and the size of their values
//   - AsOf, Kept uint64: keys that were written after the index AsOf are kept; Kept counts them
//   - DryRun bool: nothing was changed
//   - Next string: where the next step begins; empty after the last step
//   - Keys []MatchedKey: the keys, in a step of a dry run
type DeletedPrefix = wire.DeletedPrefix

// A MatchedKey is a key that [Client.DeletePrefix] would delete. Its fields are:
//
//   - Key string
//   - Version, Bytes uint64: the version and the size of its value
//   - Lease string: the lease that it belongs to, if any
type MatchedKey = wire.MatchedKey

// EventData describes an event. Only the fields that apply to its kind are set. They show the state after
// the event, unless their names begin with Previous:
//
//   - Index uint64: the position of the change in the cluster's log
//   - Kind string: what happened, such as [EventGranted]
//   - Time string: when, in RFC 3339, by the leader's clock, which may be wrong
//   - Name, Key string: the lease or the key that it happened to
//   - Holder string, Token uint64: who holds the lease, waits for it, or writes
//   - PreviousHolder string, PreviousToken uint64: who held the lease, or wrote the value, before
//   - Ticket, QueueLength uint64: the waiter's place in the queue, and how many wait
//   - Slots, Take, TTLMS, GraceMS uint64, Metadata map[string]string: the options of the acquire
//   - Lease string: the lease that the key belongs to
//   - Version, Watermark uint64: as in [Key]
//   - Reason string: why a write was refused, or a waiter left the queue, such as [ReasonTimeout]
//   - Principal string: the authenticated user who made a refused write, or deleted by prefix
//   - WriterLease string: the lease of a refused token
//   - CurrentHolder string, CurrentToken uint64: who held that lease when the write was refused
type EventData = wire.Event

// A History is the result of [Client.History]. Its fields are:
//
//   - Name string: the name of the lease
//   - Holders []Tenure: the oldest first
//   - Refusals []EventData: refused writes that had this lease's tokens or went to its keys, the oldest first
//   - Gaps []HistoryGap: empty if nothing is missing
type History = wire.History

// Refusals is the result of [Client.Refusals]. Its fields are:
//
//   - Refusals []EventData: the oldest first
//   - Gaps []HistoryGap: empty if nothing is missing
type Refusals = wire.Refusals

// A Tenure is the time during which one token held a lease. Its fields are:
//
//   - Holder string, Token uint64: who held it
//   - State string: whether and how it ended, such as [TenureExpired]
//   - Granted, Ended string: when it began and ended, in RFC 3339; empty if not known
//   - EndedIndex uint64: the index of the change that ended it
type Tenure = wire.Tenure

// A HistoryGap is a period of which records may be missing. Its fields are:
//
//   - Missing string: which records, such as [MissingHolders]
//   - Reason string: why, such as [GapDropped]
//   - AfterIndex, ThroughIndex uint64: the last index before the gap, and the last one in it
//   - From, Until string: the times of those indexes, in RFC 3339; empty if not known
type HistoryGap = wire.Gap

// ClusterStatus is the result of [Client.Cluster]. Its fields are:
//
//   - ClusterID string: empty if the answering node has not joined a cluster yet
//   - Leader string, Term uint64: the name of the leader, if known, and the Raft term
//   - Index uint64: the last change that the answering node has applied
//   - ClockMS uint64: the clock by which the cluster measures TTLs, in milliseconds; it is not a time of day
//   - Nodes []NodeStatus: the members
//   - Floor uint64: every key refuses tokens up to this, so the cluster can forget deleted keys with such
//     watermarks
//   - FloorLease *[FloorLease]: the lease that keeps Floor from rising, if any
//   - Removed bool: the answering node is no longer a member, so the other fields are out of date
//   - ReplacedBy string: the cluster that replaced this one in a recovery; the answering node no longer serves
//   - Limits []NodeLimit: how close the nodes are to their limits
//   - RejectedFiles []RejectedFile: configuration that nodes could not reload
//   - Problems []string: what is wrong and what to do, for people
//   - Notes []string: what is worth knowing although the cluster works, for people
type ClusterStatus = wire.Cluster

// A NodeStatus describes a member of the cluster. Its fields are:
//
//   - Name, ID string: its name, and its Raft id
//   - RaftAddr, HTTPAddr string: its addresses, as host:port
//   - Role string: [RoleVoter] or [RoleNonvoter]
//   - Leader bool: whether it leads
//   - Healthy bool: it is up, and has caught up with the leader
//   - AppliedIndex uint64: the last change that it has applied; 0 if not known
//   - LastContactMS uint64: how many milliseconds ago it heard from the leader
//   - Version string: the version of its program
//   - Permissions string: a fingerprint that is equal on all nodes with the same permissions
type NodeStatus = wire.Node

// FloorLease is the held lease with the oldest token. That token could still write, so the cluster must
// remember the watermarks of keys that were deleted since. Its fields are:
//
//   - Name string, Token uint64: the lease
//   - Watermarks int: at least this many watermarks of deleted keys are kept because of this lease
type FloorLease = wire.FloorLease

// A NodeLimit says how much of one limit a node uses. Its fields are:
//
//   - Node string: the name of the node
//   - Name, Unit string: the server flag that sets the limit, and what it counts
//   - Used, Max uint64: the current use, and the use at which the node begins to refuse requests
//   - Full bool: the limit is reached, or has just refused a request
//   - By string: the lease, user or client that uses this much, if each has its own limit; only admins see it
//   - Remedy string: what to do, for people, if the limit is close
type NodeLimit = wire.Limit

// A RejectedFile is a file that a node could not reload. The node keeps the last good version. Its fields are:
//
//   - Node string: the name of the node
//   - Use string: what the file is for, such as permissions or TLS
//   - Reason string: what is wrong with it; only admins see it
type RejectedFile = wire.RejectedFile

// A JoinRequest describes a node for [Client.Join]. Its fields are:
//
//   - Name, ID string: its name, and the Raft id from its data directory
//   - RaftAddr, HTTPAddr string: its addresses, as host:port
//   - Voter bool: whether it votes in elections
//   - Version string, Understands uint32: its program version, and the newest log format that it can apply;
//     optional
//   - ClusterID string: if set, another cluster refuses the node
//   - Member bool: set it if the node has been a member before; the cluster then refuses it if it was removed since
type JoinRequest = wire.JoinRequest

// Restored is the result of [Client.Restore]. Its fields are:
//
//   - Restored bool: always true
//   - Index uint64: all earlier tokens are at or below this, and all later ones above
//   - ClusterID string, BackupIndex uint64: the cluster that the backup is of, and the last change in it
//   - Taken string: when the backup was taken, in RFC 3339
//   - Keys, DataBytes uint64: the number of keys, including deleted ones that have a watermark, and their size
//   - RenamedKeys uint64: how many keys were renamed, because their names began or ended with a space
type Restored = wire.Restored

// An UnblockRequest says what [Client.Unblock] frees. Set either Name or All. Its fields are:
//
//   - Name string: one lease
//   - All bool: every blocked lease
//   - DryRun bool: change nothing, and only report what is blocked
type UnblockRequest = wire.UnblockRequest

// Unblocked is the result of [Client.Unblock]. Its fields are:
//
//   - Count uint64: how many names were freed, or would be
//   - Leases []BlockedLease: the first 1,000 of them, sorted by name
//   - DryRun bool: nothing was changed
type Unblocked = wire.Unblocked

// A BlockedLease is a lease from before a restore or recovery. Its fields are:
//
//   - Name string
//   - Holder string: who held it last, and may still be working
//   - BlockedMS uint64: for how many more milliseconds it would have blocked its name
type BlockedLease = wire.BlockedLease

// PutOp returns an operation that writes a value.
func PutOp(key string, value []byte) TxnOp {
	encoded := base64.StdEncoding.EncodeToString(value)
	return TxnOp{Op: wire.OpPut, Key: key, ValueBase64: &encoded}
}

// DeleteOp returns an operation that deletes a value.
func DeleteOp(key string) TxnOp { return TxnOp{Op: wire.OpDelete, Key: key} }

// FenceOp returns an operation that makes a key refuse older tokens, and leaves its value as it is.
func FenceOp(key string) TxnOp { return TxnOp{Op: wire.OpFence, Key: key} }

// CheckOp returns an operation that changes nothing, but makes the transaction fail unless the key has
// this version. Version 0 means that the key has no value.
func CheckOp(key string, version uint64) TxnOp {
	return TxnOp{Op: wire.OpCheck, Key: key, IfVersion: &version}
}
