// Package compat checks the working tree against the released commits, which it builds from git
// history. Run it with 'make compat'. It needs Linux, git, tar, python3, mypy, pytest, Node.js, npm,
// JDK 25 and Maven 3.10.
//
// Rolling upgrades, mixed clusters, and new clients at old nodes are checked for the last two releases.
// Old clients at new nodes, and stored data, are checked for all.
//
// Names are compared with the last release only. A break that is meant has a step in the changelog,
// and a line in testdata/COMMIT.exceptions.
//
// After a release, add its commit to releases in builds_test.go. COMPAT_DIR names a directory
// that keeps the releases' builds, which makes the next run faster. With SAMPLE_SEED, the checks
// use only the newest release and one older release, which the seed chooses.
package compat
