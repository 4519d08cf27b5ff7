package repository

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
)

// A release is a section of the changelog. Its commit is empty until the commit after the release.
type release struct{ version, commit string }

// changelogReleases returns the releases, the newest first.
func changelogReleases(t *testing.T) (releases []release) {
	t.Helper()
	section := regexp.MustCompile(`(?m)^## \[(\S+)\] - \d{4}-\d\d-\d\d\n\n(?:.*[Cc]ommit ` + "`" + `([0-9a-f]{7}))?`)
	for _, m := range section.FindAllStringSubmatch(checkout.Read(t, "CHANGELOG.md"), -1) {
		releases = append(releases, release{version: m[1], commit: m[2]})
	}
	if len(releases) == 0 {
		t.Fatal("CHANGELOG.md has no release")
	}
	return releases
}

func versionNumbers(t *testing.T, version string) (numbers []int) {
	t.Helper()
	for part := range strings.SplitSeq(version, ".") {
		n, err := strconv.Atoi(part)
		if err != nil {
			t.Fatalf("version %s: %v", version, err)
		}
		numbers = append(numbers, n)
	}
	return numbers
}

func wantInFile(t *testing.T, path, want string) {
	t.Helper()
	if !strings.Contains(checkout.Read(t, path), want) {
		t.Errorf("%s does not contain %q", path, want)
	}
}

func TestVersionIsTheSameEverywhere(t *testing.T) {
	version := checkout.Version(t)
	wantInFile(t, "client/python/pyproject.toml", "\nversion = \""+strings.Replace(version, "-dev", ".dev0", 1)+"\"\n")
	wantInFile(t, "client/typescript/package.json", `"version": "`+version+`"`)
	wantInFile(t, "client/typescript/package-lock.json", "\"name\": \"fencepost\",\n  \"version\": \""+version+`"`)
	wantInFile(t, "client/typescript/package-lock.json", "\"name\": \"fencepost\",\n      \"version\": \""+version+`"`)
	mavenVersion := "<version>" + strings.Replace(version, "-dev", "-SNAPSHOT", 1) + "</version>"
	wantInFile(t, "client/java/pom.xml", mavenVersion) // Maven refuses modules that name another version of their parent
	wantInFile(t, "docs/guide/jdbc.md", mavenVersion)
	wantInFile(t, "docs/guide/java.md", mavenVersion)
	wantInFile(t, "docs/guide/spring.md", mavenVersion)
	wantInFile(t, "scripts/tests/databases/testdata/orms/shop/pom.xml", mavenVersion)
	wantInFile(t, "deploy/chart/Chart.yaml", "version: "+version+"\nappVersion: "+version+"\n")
	wantInFile(t, "docs/operations/kubernetes.md", "/fencepost:"+version+"\n")
	wantInFile(t, "docs/guide/testing.md", "/fencepost:"+version+"\n")
	wantInFile(t, "deploy/kubernetes.yaml", "image: fencepost:"+version+"\n")
	wantInFile(t, "deploy/kubernetes-backup.yaml", "image: fencepost:"+version+"\n")
	wantInFile(t, "SECURITY.md", "The newest release is "+changelogReleases(t)[0].version+" ")
}

// Only a release calls itself one. Every later build has a greater version.
func TestVersionFollowsTheChangelog(t *testing.T) {
	newest := changelogReleases(t)[0].version
	version, betweenReleases := strings.CutSuffix(checkout.Version(t), "-dev")
	if betweenReleases {
		if slices.Compare(versionNumbers(t, version), versionNumbers(t, newest)) <= 0 {
			t.Errorf("version %s-dev is not later than release %s", version, newest)
		}
		return
	}
	if version != newest {
		t.Errorf("the version is %s, but the newest release in CHANGELOG.md is %s", version, newest)
	}
	unreleased, _, _ := strings.Cut(checkout.Read(t, "CHANGELOG.md"), "## ["+newest+"]")
	if strings.Contains(unreleased, "\n- ") {
		t.Errorf("CHANGELOG.md has changes since %s, so the version must be a later one with -dev", newest)
	}
}

func TestVersionsThatAreReleasedHaveUpgradeNotesAndChecks(t *testing.T) {
	checked := 0 // the newest release comes first
	for _, r := range changelogReleases(t) {
		if r.version == checkout.Version(t) {
			continue // a commit can't contain its own hash
		}
		if r.commit == "" {
			t.Errorf("CHANGELOG.md does not name the commit of %s in the first line of its section", r.version)
			continue
		}
		wantInFile(t, "CHANGELOG.md", "\n### Upgrading from "+r.version+"\n")
		wantInFile(t, "scripts/tests/compat/builds_test.go", `"`+r.commit)
		wantInFile(t, "scripts/tests/databases/compat/compat_test.go", `"`+r.commit)
		checked++
		if checked <= 2 {
			wantInFile(t, "scripts/tests/deployments/chart_linux_test.go", `"`+r.commit)
		}
	}
}
