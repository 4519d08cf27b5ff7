package tfcli

import (
	"encoding/base64"
	"math/rand/v2"

	"fencepost/scripts/testkit/nodes"
)

// Noise is text that compresses no better than an encrypted state.
func Noise(seed byte, size int) string {
	b := make([]byte, size/4*3)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b)
	return base64.StdEncoding.EncodeToString(b)
}

// Grow makes the text a part of the next state.
func (w *Workdir) Grow(text string) {
	w.t.Helper()
	w.Write("large.txt", text)
	w.Write("large.tf", "output \"large\" {\n value = file(\"large.txt\")\n sensitive = true\n}\n")
}

// UnfinishedUpload is the version of the key that exists while a state has parts but no head; 0: there is none.
func UnfinishedUpload(n *nodes.Node, name string) uint64 {
	return n.Do("GET", "/v1/kv/"+name+"/.next?consistency=stale", "", "Accept", "application/json").Number("version")
}
