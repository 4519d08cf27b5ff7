package replay

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"

	"fencepost/fsm/fsmpb"
)

// cancelByLeader says whether a command is a cancel that no client has asked for. A client can name
// an attempt, too. But the leader's cancel has the digest of the acquire, and a client's that of the path alone.
func cancelByLeader(command *fsmpb.Command) bool {
	c := command.GetCancel()
	if c.GetAttempt() == 0 {
		return false
	}
	path := c.Request.GetPath()
	text := binary.BigEndian.AppendUint64(nil, uint64(len(path)))
	digest := sha256.Sum256(append(text, path...))
	return !bytes.Equal(c.Request.GetDigest(), digest[:16])
}
