// Package cputime reads how much processor time a process has used. It is apart from package nodes, which other
// modules import, because it needs a library.
package cputime
