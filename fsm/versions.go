package fsm

import (
	"errors"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"fencepost/fsm/fsmpb"
)

// This file says which log format introduced each command and field. During an upgrade, members run different versions,
// and a node stops at an entry that it does not understand. So the leader uses only what all members support.

// Understands is the newest log format that this code supports. Each member announces its value in fsmpb.Node, and the
// leader proposes no command that needs a newer format than some member supports. docs/internals/log-format.md explains
// how to add a format.
const Understands = 4

// The log formats that introduced each feature. While a member supports only an older format, the leader works without
// lanes and shared releases, and refuses the rest.
const (
	SinceLanes          = 2 // lanes, which Command.OpenLanes enables
	SinceSharedReleases = 2 // several releases in one entry (fsmpb.Releases)
	SinceLargeStates    = 3 // Terraform states that are stored compressed, or in several keys
	SinceForcedRelease  = 3 // marking a release as forced (fsmpb.Release.Forced)
	// Format 4 added the command that records the cluster's log format (fsmpb.UseFormat). It also added idempotency
	// keys for the commands Unblock and BackupSaved, and KeyRecord.owner_token.
	SinceUseFormat = 4
)

// The log formats that introduced the commands Unblock, DeletePrefix and BackupSaved.
const (
	sinceUnblock      = 3
	sinceDeletePrefix = 3
	sinceBackupSaved  = 3
)

// ErrUnsupported is wrapped by every error about an entry or snapshot that contains something unknown to this version.
// A node that gets this error must stop, because it would diverge if it skipped the unknown part (P14).
var ErrUnsupported = errors.New("unknown to this version of fencepost")

// since returns the log format that introduced a command, field or enum value, given its full name in fsm.proto.
func since(name protoreflect.FullName) uint32 {
	switch strings.TrimPrefix(string(name), "fencepost.fsm.v1.") {
	case "Command.open_lanes", "RequestRecord.sequence", "RequestRecord.keep_until_ms":
		return SinceLanes
	case "Command.releases", "Releases.releases", "Outcome.releases":
		return SinceSharedReleases
	case "Release.forced":
		return SinceForcedRelease
	case "Command.unblock", "Unblock.names", "Unblock.restore_floor", "Outcome.unblocked":
		return sinceUnblock
	case "Command.delete_prefix", "DeletePrefix.prefix", "DeletePrefix.after", "DeletePrefix.as_of", "DeletePrefix.principal", "DeletePrefix.request", "DeletePrefix.limit",
		"Outcome.deletion", "Deletion.keys", "Deletion.bytes", "Deletion.kept", "Deletion.as_of", "Deletion.next":
		return sinceDeletePrefix
	case "Command.backup_saved", "BackupSaved.unix_ms", "Header.backup_saved_unix_ms":
		return sinceBackupSaved
	case "Command.use_format", "UseFormat.format", "Header.log_format", "KeyRecord.owner_token",
		"Unblock.principal", "Unblock.request", "Unblock.more", "BackupSaved.principal", "BackupSaved.request",
		"Outcome.unblocking", "Unblocking.restore_floor", "Unblocking.count", "Unblocking.names", "Unblocking.more",
		"FreedName.name", "FreedName.holder", "FreedName.blocked_ms":
		return SinceUseFormat
	}
	return 1 // everything else has existed since the first format
}

// Needs returns the oldest log format that a node must support to apply the command.
func Needs(c *fsmpb.Command) uint32 {
	// A UseFormat command needs the format that it records. For any other command, the getters return 0.
	format := max(1, c.GetUseFormat().GetFormat())
	consider := func(name protoreflect.FullName) { format = max(format, since(name)) }
	eachName(c.ProtoReflect(), consider)
	return format
}

// eachName calls visit with the full name of each field that is set in m, at any depth, and of each enum value in those
// fields.
func eachName(m protoreflect.Message, visit func(protoreflect.FullName)) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		visit(f.FullName())
		visitValue := func(v protoreflect.Value) {
			switch {
			case f.Message() != nil:
				eachName(v.Message(), visit)
			case f.Enum() != nil:
				if value := f.Enum().Values().ByNumber(v.Enum()); value != nil {
					visit(value.FullName())
				}
			}
		}
		if !f.IsList() {
			visitValue(v)
			return true
		}
		for i := range v.List().Len() {
			visitValue(v.List().Get(i))
		}
		return true
	})
}
