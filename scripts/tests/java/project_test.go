//go:build suite && linux

// Package java tests the Java client's jars from outside the checkout. scripts/java.sh builds them first.
package java

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/clienttest"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) {
	if program := os.Getenv("FENCEPOST_BIN"); program != "" {
		testtools.UseProgram(program)
		m.Run()
		return
	}
	testtools.Main(m)
}

// quickJVM is for JVMs that live for seconds, where optimizing costs more than it gains.
const quickJVM = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"

// userPOM is that of a new project. Its verb takes the guide's dependencies.
const userPOM = `<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>example</groupId>
  <artifactId>example</artifactId>
  <version>1</version>
  <properties>
    <maven.compiler.release>25</maven.compiler.release>
    <argLine>-XX:TieredStopAtLevel=1 -XX:+UseSerialGC</argLine>
  </properties>
  <dependencies>
    %s
    <dependency><groupId>org.junit.jupiter</groupId><artifactId>junit-jupiter</artifactId><version>6.1.3</version><scope>test</scope></dependency>
  </dependencies>
  <build>
    <plugins>
      <plugin><artifactId>maven-resources-plugin</artifactId><version>3.5.0</version></plugin>
      <plugin><artifactId>maven-compiler-plugin</artifactId><version>3.16.0</version></plugin>
      <plugin><artifactId>maven-surefire-plugin</artifactId><version>3.7.0</version></plugin>
      <plugin><artifactId>maven-dependency-plugin</artifactId><version>3.11.0</version></plugin>
    </plugins>
  </build>
</project>`

func TestANewProjectRunsTheGuidesExamples(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "mvn", "java")
	s := clienttest.NewShell(t)
	s.Env = append(s.Env, "MAVEN_OPTS="+quickJVM, "FENCEPOST_BIN="+testtools.Program(t))
	repository := "-Dmaven.repo.local=" + privateRepository(t)
	s.Run("mvn", "-B", "-q", repository, "-f", filepath.Join(checkout.Root(t), "client/java"), "-pl", ".,client,junit", "-Dmaven.test.skip", "install")

	const guide = "docs/guide/java.md"
	s.Run("mkdir", "-p", "src/main/java", "src/test/java")
	s.WriteExamples(guide, "xml", "dependencies")
	s.Write("pom.xml", fmt.Sprintf(userPOM, s.Run("cat", "dependencies")))
	s.WriteExamples(guide, "java", "src/main/java/Export.java", "src/main/java/Report.java")
	s.Write("src/test/java/ReportTest.java", checkout.Read(t, "scripts/tests/java/testdata/ReportTest.java"))
	out := s.Run("mvn", "-B", "-itr", repository, "-DincludeScope=runtime", "-Dmdep.outputFile=classpath", "test", "dependency:build-classpath")
	if !strings.Contains(out, "Tests run: 2, Failures: 0, Errors: 0, Skipped: 0") {
		t.Errorf("the testing guide's two tests have not passed:\n%s", out)
	}
	jar := s.Run("cat", "classpath")
	if strings.Contains(jar, ":") {
		t.Errorf("the program needs %s, want only the client", jar)
	}

	s.BesideARival(map[string][]string{
		"export": {"java", "-cp", "target/classes:" + jar, "Export"},
		"report": {"java", "-cp", "target/classes:" + jar, "Report"},
	})

	cluster := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Count: 1, Flags: nodes.StableFlags(), TLS: true, Permissions: true})
	for _, variable := range cluster.ClientEnv() {
		if strings.HasPrefix(variable, "FENCEPOST_") {
			s.Env = append(s.Env, variable)
		}
	}
	for class, want := range map[string]string{
		"Export": "exported 3 pages",
		"Report": "put done",
	} {
		if got := runExample(s, "target/classes:"+jar, class); !strings.Contains(got, want) {
			t.Errorf("%s printed %q, want %q", class, got, want)
		}
	}
}

// runExample repeats an example whose lease has run out. It has the default TTL, which a stalled machine can use up.
func runExample(s *clienttest.Shell, classpath, class string) string {
	const tries = 3
	for range tries - 1 {
		out, err := s.Try(java("-cp", classpath, class)...)
		if err == nil {
			return out
		}
		if !strings.Contains(out, "LeaseLostException") && !strings.Contains(out, "lease lost") {
			s.T.Fatalf("%s: %v\n%s", class, err, out)
		}
	}
	return s.Run(java("-cp", classpath, class)...)
}

func java(args ...string) []string {
	return append(strings.Fields("java "+quickJVM), args...)
}

// privateRepository returns a local Maven repository that shares all downloads with the user's, but none of our jars.
func privateRepository(t *testing.T) string {
	home, err := os.UserHomeDir()
	if err != nil {
		t.Fatal(err)
	}
	groups, err := filepath.Glob(filepath.Join(home, ".m2/repository/*"))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for _, group := range groups {
		if filepath.Base(group) == "fencepost" {
			continue
		}
		if err := os.Symlink(group, filepath.Join(dir, filepath.Base(group))); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// This is not parallel, because the other test's Maven may replace the classes.
func TestOnceAgreesWithGo(t *testing.T) {
	target := filepath.Join(checkout.Root(t), "client/java/client/target")
	clienttest.NewShell(t).OnceAgreesWithGo(java("-cp", target+"/classes:"+target+"/test-classes", "fencepost.client.internal.once.Starts")...)
}
