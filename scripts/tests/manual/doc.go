// Package manual does what the README and the pages in docs/ tell a reader to do. It pastes their
// commands into a shell, follows the procedures that need several machines, and runs
// scripts/cluster.sh, which is behind 'make cluster'. Most of its tests need root.
package manual
