package orms

import (
	"encoding/xml"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Boot4 is the version of Spring Boot that the Java project is built with. The starter's own tests also use Boot 3.
const Boot4 = "4.2.1"

// briefJVM are the flags for a JVM that runs too briefly to gain from the optimizing compiler.
var briefJVM = []string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"}

// maven returns the shell's words for Maven. Its repository is the tests' own, so nothing is installed in the user's.
func (tools *Tools) maven() string {
	return fmt.Sprintf("MAVEN_OPTS=%q mvn -B -itr -q -Dmaven.repo.local=%q", strings.Join(briefJVM, " "), filepath.Join(tools.cache, "maven"))
}

// installJars builds a copy of client/java, and installs its jars as a user does. It returns their version.
func (tools *Tools) installJars(t testing.TB) string {
	t.Helper()
	tools.fill(t, filepath.Join(tools.dir, "jars"), `
		tar -C "$ROOT/client/java" -c --exclude=target . | tar -x --no-same-owner
		`+tools.maven()+` -Dmaven.test.skip -pl junit,spring-boot-starter -am install`)
	text, err := os.ReadFile(filepath.Join(tools.root, "client/java/pom.xml"))
	if err != nil {
		t.Fatal(err)
	}
	var project struct {
		Version string `xml:"version"`
	}
	if err := xml.Unmarshal(text, &project); err != nil {
		t.Fatal(err)
	}
	return project.Version
}

// Jars returns the class path of a project's dependencies. They get a repository of their own, because another suite may be running Maven.
func (tools *Tools) Jars(t testing.TB, pom string) string {
	t.Helper()
	const list = `mvn -B -itr -q -Dmaven.repo.local="$PWD/repository" -Dmdep.outputFile=classpath dependency:build-classpath`
	dir := tools.cached(t, `cp "$ROOT/`+pom+`" pom.xml; `+list, pom)
	jars, err := os.ReadFile(filepath.Join(dir, "classpath"))
	if err != nil {
		t.Fatal(err)
	}
	return string(jars)
}

// Java returns a command that runs a class of the Java project among the runners.
func (tools *Tools) Java(t testing.TB, args ...string) *exec.Cmd {
	t.Helper()
	version := tools.installJars(t)
	tools.mavenMu.Lock()
	defer tools.mavenMu.Unlock()
	compiled := tools.fill(t, filepath.Join(tools.dir, "boot"), fmt.Sprintf(`
		cp -R "$ROOT/%sjava"/. .
		%s -Dboot.version=%s -Dfencepost.version=%s -Dmdep.outputFile=classpath compile dependency:build-classpath`,
		runners, tools.maven(), Boot4, version))
	jars, err := os.ReadFile(filepath.Join(compiled, "classpath"))
	if err != nil {
		t.Fatal(err)
	}
	classpath := fmt.Sprintf("%s/target/classes:%s", compiled, jars)
	return exec.Command("java", slices.Concat(briefJVM, []string{"-cp", classpath}, args)...)
}

func javaRunner(t testing.TB, tools *Tools) *exec.Cmd {
	cmd := tools.Java(t, "runner.Runner")
	if _, isBenchmark := t.(*testing.B); isBenchmark {
		cmd.Args = append(cmd.Args[:1], cmd.Args[1+len(briefJVM):]...)
	}
	return cmd
}
