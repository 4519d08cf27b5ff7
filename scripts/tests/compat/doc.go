// Package compat checks the working tree against the released commits, which it builds from git
// history. Run it with 'make compat'. It needs Linux, git, tar, python3, mypy, Node.js and npm.
//
// After a release, add its commit to releases in builds_test.go. COMPAT_DIR names a directory
// that keeps the releases' builds, which makes the next run faster.
package compat
