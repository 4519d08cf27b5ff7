//go:build suite

package deployments

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

// A pod is a process with a network and a root directory of its own.
type pod struct {
	object
	root, address string
	files         string // with .log, its output; with .exec, a script that runs a command in it
	process       *exec.Cmd
	done          chan struct{}
	started       time.Time
	ready         bool
	terminating   bool
	reported      string
}

func (p *pod) container() container { return p.Spec.Containers[0] }

func (r *runner) start(p *pod) error {
	env, err := r.environment(p)
	if err != nil {
		return err
	}
	script := "exec env -i PATH=/usr/sbin:/usr/bin"
	for name, value := range env {
		script += fmt.Sprintf(" '%s=%s'", name, value)
	}
	user := p.Spec.SecurityContext
	script += fmt.Sprintf(` nsenter --net=/run/netns/%s chroot --userspec=%d:%d --groups=%d '%s' "$@"`, p.Metadata.UID, user.RunAsUser, user.RunAsGroup, user.FSGroup, p.root)
	if err := os.WriteFile(p.files+".exec", []byte(script), 0o600); err != nil {
		return err
	}
	command := p.container().Command
	if command == nil {
		command = []string{"/fencepost"}
	}
	cmd := exec.Command("sh", p.files+".exec")
	for _, arg := range slices.Concat(command, p.container().Args) {
		cmd.Args = append(cmd.Args, expand(arg, env))
	}
	log, err := os.OpenFile(p.files+".log", os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return err
	}
	done := make(chan struct{})
	go func() {
		_ = cmd.Wait() // report reads the exit code
		close(done)
	}()
	p.process = cmd
	p.done = done
	p.started = time.Now()
	p.ready = false
	return nil
}

func (r *runner) environment(p *pod) (map[string]string, error) {
	env := map[string]string{"FENCEPOST_ENDPOINTS": "http://127.0.0.1:7001"} // from the image
	for _, from := range p.container().EnvFrom {
		var configMap object
		err := r.plane.call(http.MethodGet, p.path("configmaps", from.ConfigMapRef.Name), nil, &configMap)
		if errors.Is(err, errNotFound) && from.ConfigMapRef.Optional {
			continue
		}
		if err != nil {
			return nil, err
		}
		maps.Copy(env, configMap.Data)
	}
	for _, v := range p.container().Env {
		env[v.Name] = expand(v.Value, env)
		if v.ValueFrom.FieldRef.FieldPath == "metadata.name" {
			env[v.Name] = p.Metadata.Name
		}
		if label, ok := strings.CutPrefix(v.ValueFrom.FieldRef.FieldPath, "metadata.labels"); ok {
			env[v.Name] = p.Metadata.Labels[strings.Trim(label, "[']")]
		}
	}
	return env, nil
}

// expand replaces each $(NAME).
func expand(text string, env map[string]string) string {
	return regexp.MustCompile(`\$\(\w+\)`).ReplaceAllStringFunc(text, func(reference string) string {
		return env[strings.Trim(reference, "$()")]
	})
}

// probe counts a pod as ready if all three probes succeed.
func (p *pod) probe() {
	c := p.container()
	needed := []*probe{c.ReadinessProbe}
	if !p.ready {
		needed = append(needed, c.StartupProbe, c.LivenessProbe)
	}
	p.ready = !p.exited() && !slices.ContainsFunc(needed, p.fails)
}

func (p *pod) fails(check *probe) bool {
	if check == nil {
		return false
	}
	for _, port := range p.container().Ports {
		if port.Name != check.HTTPGet.Port {
			continue
		}
		client := http.Client{Timeout: 5 * time.Second}
		resp, err := client.Get(fmt.Sprintf("%s://%s:%d%s", check.HTTPGet.Scheme, p.address, port.ContainerPort, check.HTTPGet.Path))
		if err != nil {
			return true
		}
		resp.Body.Close()
		return resp.StatusCode != http.StatusOK
	}
	return true
}

func (p *pod) exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return p.process == nil
	}
}

// terminate sends SIGTERM once, and reports whether the process has ended.
func (p *pod) terminate() bool {
	if !p.exited() && !p.terminating {
		_ = p.process.Process.Signal(syscall.SIGTERM) // it may just have ended
	}
	p.terminating = true
	p.ready = false
	return p.exited()
}

func (p *pod) kill() {
	if !p.exited() {
		_ = p.process.Process.Kill() // it may just have ended
		<-p.done
	}
}
