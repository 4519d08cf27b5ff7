package push

import (
	"bytes"
	"encoding/json"
	"time"

	"fencepost/cmd/fencepost/internal/setup"
)

// unprotectedFile says what a machine's configuration was before a push added join-only to it.
// Another copy of the directory may have replaced that version earlier. Without this note, it would
// take the push for somebody who has changed the file back.
const unprotectedFile = ".push-join-only"

// A formerConfig is the content of unprotectedFile.
type formerConfig struct {
	Checksum  string    `json:"checksum"`
	Written   time.Time `json:"written"`
	Protected string    `json:"protected"` // the checksum with join-only
}

// formerConfigNote returns the content of unprotectedFile to install along with config, the new configuration. A note
// is needed only if config is exactly the machine's configuration with join-only added. Otherwise the result is nil.
func (n *node) formerConfigNote(config []byte) []byte {
	old := n.machine.files[configFile]
	protected, err := setup.WithJoinOnly(old.content)
	if err != nil || !bytes.Equal(config, protected) || bytes.Equal(config, old.content) {
		return nil
	}
	note, _ := json.Marshal(formerConfig{Checksum: old.checksum, Written: old.written, Protected: setup.Checksum(config)}) // text and a time can be encoded
	return note
}

// configBeforeProtection reads unprotectedFile. That counts only while nobody has touched the configuration since.
func (n *node) configBeforeProtection() (before formerConfig, ok bool) {
	note := n.machine.files[unprotectedFile]
	config := n.machine.files[configFile]
	if json.Unmarshal(note.content, &before) != nil || config.special {
		return before, false
	}
	return before, before.Protected == config.checksum && !config.written.After(note.written)
}
