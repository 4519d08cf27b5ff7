package orms

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
)

// readersPOM is a project before it has the page's dependencies. Its parent only supplies versions.
const readersPOM = `<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-parent</artifactId><version>%s</version></parent>
  <artifactId>example</artifactId>
  <dependencies>
    %s
    <dependency><groupId>org.postgresql</groupId><artifactId>postgresql</artifactId></dependency>
    <dependency><groupId>org.junit.jupiter</groupId><artifactId>junit-jupiter</artifactId><scope>test</scope></dependency>
  </dependencies>
</project>`

// jdbcGuide builds the project of docs/guide/jdbc.md from the page's text, and runs its test.
func jdbcGuide(t *testing.T, tools *Tools, server *Server) {
	t.Parallel()
	page := checkout.Read(t, "docs/guide/jdbc.md")
	dependencies := regexp.MustCompile(`(?s)<dependency>.*?</dependency>`).FindAllString(page, -1)
	files := map[string]string{"pom.xml": fmt.Sprintf(readersPOM, Boot4, strings.Join(dependencies, "\n"))}
	for _, file := range filesOn(t, "docs/guide/jdbc.md", ".java") {
		files[file.File()] = file.Text
	}
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}

	tools.installJars(t)
	tools.mavenMu.Lock()
	defer tools.mavenMu.Unlock()
	runExampleTest(t, tools, server, []string{"sh", "-c", tools.maven() + ` -f "$0" -DargLine="$1" test`, dir, strings.Join(briefJVM, " ")})
}
