package fsm

import (
	"strings"

	"fencepost/fsm/fsmpb"
)

// requestKey tells requests apart by their key, what they were sent to, and
// whose they are. No part can contain the separator: principals and paths have
// no control characters, keys are visible ASCII. The key comes first, so that requests
// whose keys we made are sorted by time. The result is kept for as long as a lease is held,
// and so it is shortened.
func requestKey(principal string, r *fsmpb.Request) shortKey {
	return shorten(r.Key + "\x00" + r.Path + "\x00" + principal)
}

// ServerKeyMark is in all keys that servers make (and our client), between what is random and until when
// the key can be used.
const ServerKeyMark = ".fencepost-until-"

// A shortKey has one byte in the place of what keys and paths are mostly made of: 1 for the
// first of commonParts, and so on. Nobody else sees it, so nodes may have different lists.
type shortKey string

func commonParts() [6]string {
	return [...]string{ServerKeyMark, "POST /v1/leases/", "/acquire\x00", "/release\x00", "PUT /v1/kv/", "DELETE /v1/kv/"}
}

func shorten(long string) shortKey {
	if !strings.Contains(long, "/") && !strings.Contains(long, ".") { // it has none of the parts, like a lane's key
		return shortKey(long)
	}
	short := make([]byte, 0, 128)
	for i, part := range commonParts() {
		if before, after, ok := strings.Cut(long, part); ok {
			short, long = append(append(short, before...), byte(i+1)), after
		}
	}
	return shortKey(append(short, long...))
}

func (short shortKey) long() string {
	long, parts := make([]byte, 0, 256), commonParts()
	for i := range len(short) {
		if c := short[i]; 0 < c && int(c) <= len(parts) {
			long = append(long, parts[c-1]...)
		} else {
			long = append(long, c)
		}
	}
	return string(long)
}

// principal is the last part: what is behind the last separator, or what stands for one.
func (short shortKey) principal() string {
	i := len(short)
	for i > 0 && short[i-1] >= ' ' {
		i--
	}
	return string(short[i:])
}

// forgottenBefore orders remembered requests by the time at which they are forgotten (goneMS), and then by their
// uncompressed request keys.
//
// One Advance removes only a limited number of the requests that are due, and all nodes must remove the same ones.
// Nodes may compress differently, so the order must not depend on the compressed form.
func forgottenBefore(a, b request) bool {
	if x, y := a.goneMS(), b.goneMS(); x != y {
		return x < y
	}
	first, second := a.key(), b.key()
	for i := range min(len(first), len(second)) {
		if x, y := first[i], second[i]; x != y && min(x, y) >= ' ' {
			return x < y
		} else if x != y {
			break
		}
	}
	return first.long() < second.long()
}
