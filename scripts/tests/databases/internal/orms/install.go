package orms

import "testing"

// Install runs a shell script in a new directory, and returns that. The directory is reused until the
// script or one of the inputs changes. Inputs are paths below $ROOT, the repository.
func (tools *Tools) Install(t testing.TB, script string, inputs ...string) string {
	t.Helper()
	return tools.cached(t, script, inputs...)
}

// Jar downloads the library GROUP:NAME:VERSION, and returns its path.
func (tools *Tools) Jar(t testing.TB, artifact string) string {
	t.Helper()
	tools.mavenMu.Lock()
	defer tools.mavenMu.Unlock()
	return tools.cached(t, tools.maven()+" dependency:copy -DoutputDirectory=. -Dartifact="+artifact+" && mv ./*.jar library.jar") + "/library.jar"
}
