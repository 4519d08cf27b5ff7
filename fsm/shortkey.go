package fsm

import (
	"strings"

	"fencepost/fsm/fsmpb"
)

// This file builds request keys, under which the state files remembered requests, and compresses them to save memory.

// requestKey joins a request's idempotency key, path and principal, separated by zero bytes. No part can contain the
// separator: principals and paths have no control characters, and idempotency keys are visible ASCII.
//
// The idempotency key comes first, because a generated one begins with its expiry time. New requests then sort next to
// each other, in memory that the processor has cached. The result is compressed, because it can stay in memory for as
// long as a lease is held.
func requestKey(principal string, r *fsmpb.Request) shortKey {
	return compressKey(r.Key + "\x00" + r.Path + "\x00" + principal)
}

// ServerKeyMark occurs in every expiring idempotency key, whether a node or our client has generated it. It stands
// between the key's random part and the time until which the key can be used.
const ServerKeyMark = ".fencepost-until-"

// A shortKey is a compressed request key, in which single bytes replace common substrings: byte 1 stands for the first
// of commonParts, byte 2 for the second, and so on. These codes are control bytes (below ' '), so they can't be
// mistaken for text.
//
// Raft snapshots and the state digest use the uncompressed form, so nodes may have different lists of parts.
type shortKey string

func commonParts() [6]string {
	return [...]string{ServerKeyMark, "POST /v1/leases/", "/acquire\x00", "/release\x00", "PUT /v1/kv/", "DELETE /v1/kv/"}
}

// compressKey compresses a request key. It goes through commonParts in order, and replaces the first occurrence of each
// part in the rest of the key, that is, after the previous replacement.
func compressKey(long string) shortKey {
	// A shortcut: every common part has a "/" or a ".", so a key with neither has nothing to replace.
	if !strings.Contains(long, "/") && !strings.Contains(long, ".") {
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

// decompress undoes compressKey.
func (short shortKey) decompress() string {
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

// principal returns the principal, which is the last part of the request key. It begins after the last control byte.
// That byte is either the zero separator, or the code of a part that includes the separator, such as "/acquire\x00".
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
func forgottenBefore(a, b packedRequest) bool {
	if x, y := a.goneMS(), b.goneMS(); x != y {
		return x < y
	}
	first, second := a.key(), b.key()
	// Try to avoid decompressing. Find the first position at which the compressed keys differ. If both have ordinary
	// text there, those two bytes decide the order. If either has a control byte, it may be a code, so the uncompressed
	// keys must be compared.
	for i := range min(len(first), len(second)) {
		if x, y := first[i], second[i]; x != y && min(x, y) >= ' ' {
			return x < y
		} else if x != y {
			break
		}
	}
	return first.decompress() < second.decompress()
}
