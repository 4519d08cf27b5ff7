// Package packaging builds what a release consists of, and installs it as a user does: the program,
// the Debian package and the Go modules. It needs root, git and Debian's tools. Its tests have the
// build tag "suite".
package packaging
