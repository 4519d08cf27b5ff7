package orms

import (
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// Install runs a shell script in a new directory, and returns that. The directory is reused until the
// script or one of the inputs changes. Inputs are paths below $ROOT, the repository.
func (tools *Tools) Install(t testing.TB, script string, inputs ...string) string {
	t.Helper()
	return tools.cached(t, script, inputs...)
}

// Postgres returns the directory with the programs of a major version. The server runs as another user,
// who must be able to reach the tools' directory.
func (tools *Tools) Postgres(t testing.TB, version string) string {
	t.Helper()
	testtools.Need(t, "micromamba")
	return tools.Install(t, `micromamba create -q -y -p "$PWD/server" -c conda-forge postgresql=`+version) + "/server/bin"
}

// LoginFenceVersions returns the versions of PostgreSQL that have login triggers.
// With SAMPLE_SEED, all suites get the same one, and so share its installation.
func LoginFenceVersions() []string { return testtools.Sample([]string{"17", "18"}) }

// Jar downloads the library GROUP:NAME:VERSION, and returns its path.
func (tools *Tools) Jar(t testing.TB, artifact string) string {
	t.Helper()
	tools.mavenMu.Lock()
	defer tools.mavenMu.Unlock()
	return tools.cached(t, tools.maven()+" dependency:copy -DoutputDirectory=. -Dartifact="+artifact+" && mv ./*.jar library.jar") + "/library.jar"
}
