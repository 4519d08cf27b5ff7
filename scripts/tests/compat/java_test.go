//go:build suite

package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const (
	junitConsole = "org.junit.platform:junit-platform-console-standalone:1.14.5"
	// These programs run too briefly to gain from the optimizing compiler.
	briefJVM = "-XX:TieredStopAtLevel=1"
)

// The Java modules are built only here, because that takes a while.
func TestJava(t *testing.T) {
	t.Parallel()
	released := sample(since(v030))
	builds := map[*version]javaBuild{current: buildJava(t, current)}
	examples := map[*version]string{}
	for _, v := range released {
		builds[v] = buildJava(t, v)
		examples[v] = builds[v].compileExamples(t, v)
	}

	t.Run("NoNameOrPropertyIsGone", func(t *testing.T) {
		t.Parallel()
		old := builds[lastRelease].surface(t)
		must(t, lost(t, lastRelease, old, builds[current].surface(t), "fencepost.spring.Leased is in fencepost:fencepost-spring-boot-starter"))
		t.Logf("compared %d names, signatures and defaults", len(old))
	})

	t.Run("JUnitFixture", func(t *testing.T) {
		checkFixture(t, "[OK]", func(t *testing.T, release, fixture *version) *exec.Cmd {
			return command(t.Context(), "", "java", briefJVM, "-cp", builds[fixture].classPath(examples[release]),
				"org.junit.platform.console.ConsoleLauncher", "execute", "--select-class=ReportTest", "--fail-if-no-tests", "--details-theme=ascii")
		})
	})

	t.Run("ClientsOfAReleaseShareAJobWithLock", func(t *testing.T) {
		forEach(t, since(v070), func(t *testing.T, v *version) {
			classes := t.TempDir()
			mustPass(t, command(t.Context(), "", "javac", "-J"+briefJVM, "-proc:none", "-cp", builds[v].classPath(), "-d", classes, testdata("JavaOnce.java")))
			c := startCluster(t, current)
			c.shareJobWithProgram("Java", func() *exec.Cmd { return c.client("java", briefJVM, "-cp", builds[v].classPath(classes), "JavaOnce") })
		})
	})

	// The programs stay as the release has compiled them. The second client reads the first one's record of the run.
	t.Run("ProgramsOfAReleaseWork", func(t *testing.T) {
		forEach(t, released, func(t *testing.T, v *version) {
			orders := [][2]*version{{v, current}} // the nodes have the second version
			if v.isRecent() {
				orders = append(orders, [2]*version{current, v})
			}
			for _, clients := range orders {
				c := startCluster(t, clients[1])
				for _, jars := range clients {
					for class, want := range map[string]string{"Export": "exported 3 pages", "Report": "put done"} {
						if got := mustOutput(t, c.client("java", briefJVM, "-cp", builds[jars].classPath(examples[v]), class)); got != want {
							t.Errorf("%s with the client of %s printed %q, want %q", class, jars.name, got, want)
						}
					}
				}
			}
		})
	})
}

// A javaBuild is a built copy of client/java. Its directory lib has the dependencies.
type javaBuild struct {
	dir  string
	jars []string
}

// buildJava builds a copy, with a Maven repository of its own, because 'make java' may run at the same time.
func buildJava(t *testing.T, v *version) javaBuild {
	cache, err := os.UserCacheDir()
	must(t, err)
	dir := t.TempDir()
	mustPass(t, command(t.Context(), filepath.Join(v.source, "client/java"), "sh", "-c", `tar -c --exclude=target . | tar -x --no-same-owner -C "$0"`, dir))
	mustPass(t, command(t.Context(), dir, "mvn", "-B", "-itr", "-q", "-Dmaven.repo.local="+filepath.Join(cache, "fencepost-compat/maven"),
		"package", "-Dmaven.test.skip",
		"dependency:copy-dependencies", "-DexcludeGroupIds=fencepost,org.junit", "-DoutputDirectory="+filepath.Join(dir, "lib"),
		"dependency:copy", "-Dartifact="+junitConsole))
	jars, err := filepath.Glob(filepath.Join(dir, "*/target/*.jar"))
	must(t, err)
	return javaBuild{dir: dir, jars: jars}
}

func (b javaBuild) classPath(more ...string) string {
	return strings.Join(slices.Concat(b.jars, more, []string{filepath.Join(b.dir, "lib/*")}), ":")
}

// compileExamples returns a directory with the classes of a release's guides.
func (b javaBuild) compileExamples(t *testing.T, release *version) (dir string) {
	dir = t.TempDir()
	javac := command(t.Context(), dir, "javac", "-J"+briefJVM, "-proc:none", "-cp", b.classPath())
	for class, guide := range map[string]string{"Export": "java.md", "Report": "java.md", "ReportTest": "testing.md"} {
		must(t, os.WriteFile(filepath.Join(dir, class+".java"), example(t, release, guide, "java", "class "+class+" "), 0o600))
		javac.Args = append(javac.Args, class+".java")
	}
	mustPass(t, javac)
	return dir
}

// surface has the public API of all modules, and the properties of the Spring Boot starter.
func (b javaBuild) surface(t *testing.T) surface {
	s := linesOf(t, command(t.Context(), "", "java", append([]string{briefJVM, "-cp", b.classPath(), testdata("JavaSurface.java")}, b.jars...)...))
	text, err := os.ReadFile(filepath.Join(b.dir, "spring-boot-starter/target/classes/META-INF/spring-configuration-metadata.json"))
	must(t, err)
	var metadata struct {
		Properties []struct {
			Name, Type   string
			DefaultValue any
		}
	}
	must(t, json.Unmarshal(text, &metadata))
	for _, p := range metadata.Properties {
		s[fmt.Sprintf("property %s is a %s with the default %v", p.Name, p.Type, p.DefaultValue)] = true
	}
	return s
}
