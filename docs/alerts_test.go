package docs

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// Each alert links to a section of the runbook, which names the alert.
func TestAlertsAreInTheRunbook(t *testing.T) {
	checkRunbookLinks(t, "../deploy/alerts.yaml")
	checkRunbookLinks(t, "../deploy/job-alerts.yaml")
}

func checkRunbookLinks(t *testing.T, path string) {
	t.Helper()
	var rules struct {
		Groups []struct {
			Rules []struct {
				Alert       string
				Annotations struct {
					Runbook string `yaml:"runbook_url"`
				}
			}
		}
	}
	if err := yaml.Unmarshal([]byte(read(t, path)), &rules); err != nil {
		t.Fatal(err)
	}
	for _, r := range rules.Groups[0].Rules {
		file, anchor, _ := strings.Cut(r.Annotations.Runbook, "#")
		if !exists("../"+file) || !strings.Contains(section(read(t, "../"+file), anchor), r.Alert) {
			t.Errorf("%s leads to %s, where it is not explained", r.Alert, r.Annotations.Runbook)
		}
	}
}

// section is the text under the heading with this anchor, up to the next heading.
func section(page, anchor string) string {
	for _, part := range strings.Split(page, "\n#") {
		if title, text, _ := strings.Cut(part, "\n"); anchors("#" + title)[anchor] {
			return text
		}
	}
	return ""
}
