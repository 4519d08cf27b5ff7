// Package leasename turns the names that other programs allow into names of leases.
package leasename

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"unicode"
)

const maxBytes = 512

// Of is name itself if a lease can have it. Otherwise it is name with "_" for what is not allowed,
// and a checksum that keeps it apart from others. The empty name is a mistake, and stays invalid.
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
