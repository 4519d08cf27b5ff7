// Package leasename converts names from other libraries, such as a job's name, to valid lease names.
package leasename

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"unicode"
)

const maxBytes = 512

// Of returns name unchanged if it is a valid lease name. Otherwise it trims spaces, replaces the invalid parts with
// "_", shortens the name if necessary, and appends a checksum, so that different names stay different. An empty name
// is the caller's mistake, and stays empty.
//
// Processes of different versions must agree on the result, so it can never change.
func Of(name string) string {
	segments := strings.Split(strings.ToValidUTF8(strings.Trim(name, " "), "_"), "/")
	for i, s := range segments {
		if s == "" || s == "." || s == ".." {
			segments[i] = "_"
		}
	}
	valid := strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return '_'
		}
		return r
	}, strings.Join(segments, "/"))
	if name == "" || valid == name && len(name) <= maxBytes {
		return name
	}
	sum := fmt.Sprintf("~%.16x", sha256.Sum256([]byte(name)))
	return strings.ToValidUTF8(valid[:min(len(valid), maxBytes-len(sum))], "") + sum
}
