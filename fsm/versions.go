package fsm

import (
	"errors"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"fencepost/fsm/fsmpb"
)

// Understands is the newest command version that this code can apply. Members
// announce it (fsmpb.Node), and a leader proposes nothing that one of them would
// have to stop at. How a version is added: docs/internals/log-format.md.
const Understands = 4

// The versions that brought what a leader can do without, for as long as a member is older.
const (
	SinceLanes          = 2 // Command.OpenLanes
	SinceSharedReleases = 2 // fsmpb.Releases
	SinceLargeStates    = 3 // Terraform states that are stored compressed, or in several keys
	SinceForcedRelease  = 3 // fsmpb.Release.Forced
	SinceUseFormat      = 4 // fsmpb.UseFormat, and the requests of fsmpb.Unblock and fsmpb.BackupSaved
)

// sinceUnblock brought fsmpb.Unblock, which is refused for as long as a member is older.
const sinceUnblock = 3

// These, too, are refused for as long as a member is older.
const (
	sinceDeletePrefix = 3
	sinceBackupSaved  = 3
)

// ErrUnsupported is wrapped by every error about an entry or snapshot that contains something unknown to this version.
// A node that gets this error must stop, because it would diverge if it skipped the unknown part (P14).
var ErrUnsupported = errors.New("unknown to this version of fencepost")

// since tells in which version a command, field or enum value came, by its full
// name in the schema.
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
	return 1
}

// Needs is the lowest version that a node must understand to apply the command.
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
