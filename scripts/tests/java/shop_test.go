//go:build suite && linux

package java

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/clienttest"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testpostgres"
	"fencepost/scripts/testkit/testtools"
)

// The application has Flyway, JPA, two pools, an executor and its own tests.
// This is not parallel, because Maven may replace the classes that the other tests use.
func TestAnExistingApplicationAdoptsTheStarter(t *testing.T) {
	testtools.Need(t, "mvn", "java", "psql")
	repository := "-Dmaven.repo.local=" + privateRepository(t)
	installer := clienttest.NewShell(t)
	installer.Env = append(installer.Env, "MAVEN_OPTS="+quickJVM)
	installer.Run("mvn", "-B", "-q", repository, "-f", filepath.Join(checkout.Root(t), "client/java"), "-Dmaven.test.skip", "install")

	versions := []string{bootVersion(t, "client/java/spring-boot-starter/pom.xml"), bootVersion(t, "client/java/pom.xml")}
	for _, boot := range testtools.Sample(versions) {
		t.Run(boot, func(t *testing.T) {
			app := newShop(t, boot, repository)
			app.passes(3)

			app.adoptStarter()
			app.Write("src/test/java/shop/ReplacedTest.java", checkout.Read(t, "scripts/tests/java/testdata/ReplacedTest.java"))
			app.addTheLineThatTheStartAsksFor()
			app.passes(5, "the fence is off")
		})
	}
}

func TestTheSpringGuideGivesGradleTheCurrentVersion(t *testing.T) {
	for _, artifact := range []string{"fencepost-spring-boot-starter", "fencepost-junit"} {
		want := fmt.Sprintf(`("fencepost:%s:%s")`, artifact, mavenVersion(t))
		if !strings.Contains(checkout.Read(t, "docs/guide/spring.md"), want) {
			t.Errorf("the guide lacks %s", want)
		}
	}
}

func mavenVersion(t *testing.T) string {
	return strings.Replace(checkout.Version(t), "-dev", "-SNAPSHOT", 1)
}

func bootVersion(t *testing.T, pom string) string {
	match := regexp.MustCompile(`<boot4?\.version>([\d.]+)<`).FindStringSubmatch(checkout.Read(t, pom))
	if match == nil {
		t.Fatalf("%s names no version of Spring Boot", pom)
	}
	return match[1]
}

// A shop is a copy of testdata/shop, with its own database server.
type shop struct {
	*clienttest.Shell
	repository string
}

func newShop(t *testing.T, boot, repository string) shop {
	s := shop{clienttest.NewShell(t), repository}
	if err := os.CopyFS(s.Dir, os.DirFS("testdata/shop")); err != nil {
		t.Fatal(err)
	}
	s.replace("pom.xml", "BOOT_VERSION", boot)
	if !strings.HasPrefix(boot, "3.") {
		s.addDependency("org.springframework.boot", "spring-boot-starter-flyway", boot, "compile")
	}
	server := startPostgres(t)
	s.Run("psql", server.String(), "-c", "CREATE ROLE app LOGIN", "-c", "CREATE DATABASE orders", "-c", "CREATE DATABASE empty")
	s.Env = append(s.Env, "MAVEN_OPTS="+quickJVM, "POSTGRES=jdbc:postgresql://"+server.Host, "REDGATE_DISABLE_TELEMETRY=true")
	return s
}

// adoptStarter makes the changes that the guide asks for. Of the tests, only that on H2 changes.
func (s shop) adoptStarter() {
	s.addDependency("fencepost", "fencepost-spring-boot-starter", mavenVersion(s.T), "compile")
	s.addDependency("fencepost", "fencepost-junit", mavenVersion(s.T), "test")
	s.insertBefore("src/main/java/shop/Payroll.java", "public void pay(", `@fencepost.spring.Leased(value = "payroll", resources = "orders")`)
	s.insertBefore("src/main/java/shop/Shop.java", "return executor;", "executor.setTaskDecorator(new fencepost.spring.LeaseTaskDecorator());")
	s.insertBefore("src/test/java/shop/H2Test.java", "class H2Test", "@fencepost.junit.Unfenced")

	const migration = "src/main/resources/db/postgresql/R__fencepost.sql"
	program := testtools.Program(s.T)
	s.Run("mkdir", filepath.Dir(migration))
	s.Write(migration, s.Run(program, "guard", "sql", "--dialect", "postgres"))
	s.Write(migration+".conf", "executeInTransaction=false\n")

	cluster := nodes.Start(s.T, nodes.Config{Program: program, Count: 1, Flags: nodes.StableFlags()})
	s.Env = append(s.Env, "FENCEPOST_BIN="+program, "FENCEPOST_TTL=1h")
	for _, variable := range cluster.ClientEnv() {
		if strings.HasPrefix(variable, "FENCEPOST_ENDPOINTS=") {
			s.Env = append(s.Env, variable)
		}
	}
}

// addTheLineThatTheStartAsksFor checks that the second pool fails the start, and pastes the line from that error.
func (s shop) addTheLineThatTheStartAsksFor() {
	s.T.Helper()
	const line = "fencepost.fence.data-sources=dataSource,reports\n"
	out, err := s.Try(s.mavenTest("-Dtest=PayrollTest")...)
	if err == nil || !strings.Contains(out, line) {
		s.T.Fatalf("the start did not fail with %q:\n%s", line, out)
	}
	s.insertBefore("src/main/resources/application.properties", "logging.level.root", line)
}

func (s shop) mavenTest(flags ...string) []string {
	return append([]string{"mvn", "-B", "-itr", "-ntp", s.repository, "-DargLine=" + quickJVM, "test"}, flags...)
}

func (s shop) passes(tests int, logged ...string) {
	s.T.Helper()
	out := s.Run(s.mavenTest()...)
	for _, want := range append(logged, fmt.Sprintf("Tests run: %d, Failures: 0, Errors: 0, Skipped: 0", tests)) {
		if !strings.Contains(out, want) {
			s.T.Fatalf("the output lacks %q:\n%s", want, out)
		}
	}
}

func (s shop) addDependency(group, artifact, version, scope string) {
	const format = "<dependency><groupId>%s</groupId><artifactId>%s</artifactId><version>%s</version><scope>%s</scope></dependency>"
	s.insertBefore("pom.xml", "</dependencies>", fmt.Sprintf(format, group, artifact, version, scope))
}

func (s shop) insertBefore(file, mark, line string) {
	s.replace(file, mark, line+"\n"+mark)
}

func (s shop) replace(file, old, replacement string) {
	before, after, found := strings.Cut(s.Run("cat", file), old)
	if !found {
		s.T.Fatalf("%s lacks %q", file, old)
	}
	s.Write(file, before+replacement+after)
}

func startPostgres(t *testing.T) *url.URL {
	server, err := url.Parse(testpostgres.Start(t))
	if err != nil {
		t.Fatal(err)
	}
	return server
}
