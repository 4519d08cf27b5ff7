package deployfiles

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

// systemd accepts the units, and gives the services a good mark for what they can't do.
func TestSystemdUnit(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "systemd-analyze")
	out := checkout.RunIsolated(t, checkout.Built(t), `install bin/fencepost /usr/local/bin/ &&
systemd-analyze verify deploy/fencepost.service deploy/fencepost-backup.service deploy/fencepost-backup.timer &&
systemd-analyze security --offline=true --threshold=30 deploy/fencepost-backup.service > security &&
systemd-analyze security --offline=true --threshold=30 deploy/fencepost.service > security && echo @good
systemd-sysusers --dry-run "$PWD/deploy/sysusers.conf"; grep Overall security
`)
	if !strings.HasPrefix(out, "@good\n") || !strings.Contains(out, "Creating user 'fencepost'") {
		t.Errorf("got %s", out)
	}
}

// The services of compose.yaml, as the Containerfile starts them, form a cluster that its health
// check calls healthy.
func TestComposeCluster(t *testing.T) {
	t.Parallel()
	var compose struct {
		Services map[string]struct{ Environment map[string]string }
	}
	if err := yaml.Unmarshal([]byte(checkout.Read(t, "deploy/compose.yaml")), &compose); err != nil {
		t.Fatal(err)
	}
	image := checkout.Read(t, "deploy/Containerfile")
	var nodes []container
	for _, name := range slices.Sorted(maps.Keys(compose.Services)) {
		env := regexp.MustCompile(`(?m)^ENV (.*)$`).FindStringSubmatch(image)[1]
		for k, v := range compose.Services[name].Environment {
			env += fmt.Sprintf(" '%s=%s'", k, v)
		}
		nodes = append(nodes, container{
			name: name, host: name, env: env, command: instruction(t, image, "ENTRYPOINT ") + instruction(t, image, "CMD "),
			health: instruction(t, image, "HEALTHCHECK .* CMD "),
		})
	}
	runContainers(t, nodes, "")
}

// So does the one service of the recipe for CI. A job reaches it by its name, from another network namespace.
func TestServiceInCI(t *testing.T) {
	t.Parallel()
	var workflow struct {
		Jobs map[string]struct {
			Services map[string]struct{ Env map[string]string }
		}
	}
	recipe := testdocs.Blocks(t, "docs/guide/testing.md", "", "yaml")[0].Text
	if err := yaml.Unmarshal([]byte(recipe), &workflow); err != nil {
		t.Fatal(err)
	}
	image := checkout.Read(t, "deploy/Containerfile")
	node := container{
		name: "service", host: "fencepost", env: regexp.MustCompile(`(?m)^ENV (.*)$`).FindStringSubmatch(image)[1],
		command: instruction(t, image, "ENTRYPOINT ") + instruction(t, image, "CMD "), health: instruction(t, image, "HEALTHCHECK .* CMD "),
	}
	for k, v := range workflow.Jobs["test"].Services["fencepost"].Env {
		node.env += fmt.Sprintf(" '%s=%s'", k, v)
	}
	out := runContainers(t, []container{node}, `ip addr add 10.99.0.100/24 dev bridge
no_proxy=fencepost NO_PROXY=fencepost bin/fencepost lock test --endpoints http://fencepost:7001 --timeout 1m -- echo @held
`)
	if !strings.Contains(out, "@held") {
		t.Errorf("the job got no lease:\n%s", out)
	}
}

// A container is how a node is started, and how it is asked whether it is healthy. The commands are
// quoted for a shell.
type container struct{ name, host, env, command, health string }

// runContainers starts nodes, each with a network of its own in which the others have their names, and waits
// until the health check of each counts all of them. Then it runs a script, and returns all output.
func runContainers(t *testing.T, nodes []container, then string) string {
	t.Helper()
	script := `
mount -t tmpfs none /run
ip link add name bridge type bridge; ip link set bridge up
cp /etc/hosts hosts; mount --bind hosts /etc/hosts
`
	var health string
	for i, c := range nodes {
		script += fmt.Sprintf(`
ip netns add %[1]s; ip link add veth%[2]d type veth peer name eth0 netns %[1]s; ip link set veth%[2]d master bridge up
ip -n %[1]s addr add 10.99.0.%[2]d/24 dev eth0; ip -n %[1]s link set eth0 up; ip -n %[1]s link set lo up
echo 10.99.0.%[2]d %[3]s >> hosts
mkdir -p data-%[1]s; ip netns exec %[1]s env %[4]s %[5]s --data-dir "$PWD/data-%[1]s" > %[1]s.log 2>&1 < /dev/null &
`, c.name, i+1, c.host, c.env, c.command)
		// The last to join makes it all of them.
		health += fmt.Sprintf("until ip netns exec %[1]s env %[2]s %[3]s > %[1]s.health && grep 'OK: %[4]d of %[4]d voters' %[1]s.health; do sleep 0.2; done; echo @%[1]s is healthy\n",
			c.name, c.env, c.health, len(nodes))
	}
	out := checkout.RunIsolated(t, checkout.Built(t), strings.ReplaceAll(script+health+then, "'/fencepost'", "bin/fencepost"))
	for _, c := range nodes {
		if !strings.Contains(out, "@"+c.name+" is healthy") {
			t.Errorf("%s is not healthy:\n%s", c.name, out)
		}
	}
	return out
}

// instruction is the command of one in a Containerfile, quoted for a shell.
func instruction(t *testing.T, image, name string) (command string) {
	t.Helper()
	m := regexp.MustCompile(`(?m)^` + name + `(\[.*\])$`).FindStringSubmatch(image)
	if m == nil {
		t.Fatalf("the Containerfile has no %s", name)
	}
	var words []string
	if err := json.Unmarshal([]byte(m[1]), &words); err != nil {
		t.Fatal(err)
	}
	for _, w := range words {
		command += "'" + w + "' "
	}
	return command
}
