//go:build suite

package deployments

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// One service builds the image, none fetches it from a registry, and the nodes share nothing else.
func TestCompose(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "docker-compose")
	home, warnings := t.TempDir(), new(strings.Builder)
	cmd := exec.CommandContext(t.Context(), "docker-compose", "-f", "../../../deploy/compose.yaml", "config", "--format", "json")
	cmd.Env, cmd.Stderr = []string{"HOME=" + home, "DOCKER_HOST=unix://" + filepath.Join(home, "none")}, warnings
	out, err := cmd.Output()
	if err != nil || warnings.Len() > 0 {
		t.Fatalf("docker-compose config: %v\n%s", err, warnings)
	}
	var project struct {
		Services map[string]struct {
			Image      string
			PullPolicy string `json:"pull_policy"`
			Build      *struct{ Context, Dockerfile string }
			Volumes    []struct{ Source string }
			Ports      []struct {
				HostIP    string `json:"host_ip"`
				Published string
			}
		}
	}
	if err := json.Unmarshal(out, &project); err != nil {
		t.Fatal(err)
	}
	builds, images, volumes, ports := 0, map[string]bool{}, map[string]bool{}, map[string]bool{}
	for name, s := range project.Services {
		policy := "never"
		if s.Build != nil {
			builds, policy = builds+1, "build"
			if _, err := os.Stat(filepath.Join(s.Build.Context, s.Build.Dockerfile)); err != nil {
				t.Error(err)
			}
		}
		if s.PullPolicy != policy {
			t.Errorf("%s has the pull policy %q, want %q", name, s.PullPolicy, policy)
		}
		if len(s.Volumes) != 1 || len(s.Ports) != 1 || s.Ports[0].HostIP != "127.0.0.1" {
			t.Fatalf("%s has volumes %v and ports %v, want one volume, and one port on loopback", name, s.Volumes, s.Ports)
		}
		images[s.Image], volumes[s.Volumes[0].Source], ports[s.Ports[0].Published] = true, true, true
	}
	if builds != 1 || len(images) != 1 || len(volumes) != 3 || len(ports) != 3 {
		t.Errorf("got %d builds of %v, volumes %v, ports %v; want one build of one image, and three of the others", builds, images, volumes, ports)
	}
}
