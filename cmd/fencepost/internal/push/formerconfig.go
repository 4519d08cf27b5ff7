package push

import (
	"bytes"
	"encoding/json"
	"time"

	"fencepost/cmd/fencepost/internal/setup"
)

// formerConfigFile is a note on a machine. It records the checksum and write time that the configuration had before a
// push added join-only to it.
//
// A push refuses to replace an old version of a file if the machine wrote it after the folder got a newer version,
// because somebody must then have reverted the file by hand. With two copies of the cluster directory, A and B, that
// check could go wrong:
//   - The operator changes a node's configuration in A, but does not push it yet.
//   - A push from B adds join-only to the old version on the machine, which gives the file a new write time.
//   - A push from A finds the old version with a late write time, and would refuse.
//
// The note gives that last push the original write time.
const formerConfigFile = ".push-join-only"

// A formerConfig is the content of formerConfigFile.
type formerConfig struct {
	Checksum             string    `json:"checksum"` // the configuration's checksum before join-only was added
	Written              time.Time `json:"written"`  // when that configuration was written
	ChecksumWithJoinOnly string    `json:"protected"`
}

// formerConfigNote returns the content of formerConfigFile to install along with config, the new configuration. A note
// is needed only if config is exactly the machine's configuration with join-only added. Otherwise the result is nil.
func (n *node) formerConfigNote(config []byte) []byte {
	old := n.machine.files[configFile]
	withJoinOnly, err := setup.WithJoinOnly(old.content)
	if err != nil || !bytes.Equal(config, withJoinOnly) || bytes.Equal(config, old.content) {
		return nil
	}
	note, _ := json.Marshal(formerConfig{Checksum: old.checksum, Written: old.written, ChecksumWithJoinOnly: setup.Checksum(config)}) // can't fail
	return note
}

// configBeforeJoinOnly parses the machine's formerConfigFile. ok is false if there is no valid note, or if the
// configuration has been modified since the note was written.
func (n *node) configBeforeJoinOnly() (before formerConfig, ok bool) {
	note := n.machine.files[formerConfigFile]
	config := n.machine.files[configFile]
	if json.Unmarshal(note.content, &before) != nil || config.notRegular {
		return before, false
	}
	// The configuration is still the one that the note describes, and was not written again after the note.
	return before, before.ChecksumWithJoinOnly == config.checksum && !config.written.After(note.written)
}
