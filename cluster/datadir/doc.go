// Package datadir manages a node's data directory. It stores the node's identity (node.json), and locks the
// directory so that only one process uses it. It also has helpers that replace a file atomically, so that a crash
// leaves either the old file or the new one.
package datadir
