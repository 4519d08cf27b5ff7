//go:build suite

package deployments

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/cluster/certs"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testca"
	"fencepost/scripts/testkit/testtools"
)

// A controlPlane is etcd, the API server, the controllers and the scheduler, on loopback. Its
// machines are only Node objects, so pods are placed, but run only if there is a runner.
type controlPlane struct {
	t           *testing.T
	dir, config string
	url, token  string
	client      *http.Client
}

func startControlPlane(t *testing.T) *controlPlane {
	t.Helper()
	testtools.Need(t, "etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl")
	k, ports, token := &controlPlane{t: t, dir: t.TempDir()}, testtools.Ports(t, 3), rand.Text()
	ca := testca.New(t)
	cert, key := ca.Issue(k.dir, "api", time.Now().Add(-time.Hour), time.Now().Add(time.Hour), "127.0.0.1")
	k.config = k.write("kubeconfig", fmt.Sprintf(`
apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: test}}]
clusters: [{name: test, cluster: {server: "https://127.0.0.1:%d", certificate-authority: %q}}]
users: [{name: test, user: {token: %s}}]
`, ports[0], ca.Write(k.dir), token))
	trust, err := certs.Open(certs.Files{CA: ca.Write(k.dir)}, certs.Options{Use: "client"})
	must(t, err)
	k.client = &http.Client{Timeout: time.Minute, Transport: &http.Transport{TLSClientConfig: trust.ClientConfig()}}
	k.url = fmt.Sprint("https://127.0.0.1:", ports[0])
	k.token = token

	etcd, peer := fmt.Sprint("http://127.0.0.1:", ports[1]), fmt.Sprint("http://127.0.0.1:", ports[2])
	k.start("etcd", "--data-dir=etcd", "--unsafe-no-fsync", "--listen-client-urls="+etcd, "--advertise-client-urls="+etcd,
		"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer, "--initial-cluster=default="+peer)
	k.start("kube-apiserver", "--etcd-servers="+etcd, "--bind-address=127.0.0.1", fmt.Sprint("--secure-port=", ports[0]),
		"--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24",
		"--tls-cert-file="+cert, "--tls-private-key-file="+key, "--token-auth-file="+k.write("tokens", token+",test,1,system:masters\n"),
		"--service-account-issuer=test", "--service-account-key-file="+cert, "--service-account-signing-key-file="+key,
		"--disable-admission-plugins=TaintNodesByCondition") // no kubelet would remove the taint
	k.await("the API server is ready", func() bool {
		_, err := k.kubectl("", "get", "--raw=/readyz")
		return err == nil
	})
	shared := []string{"--kubeconfig=" + k.config, "--leader-elect=false", "--secure-port=0"}
	k.start("kube-scheduler", shared...)
	k.start("kube-controller-manager", append(shared, "--controllers=statefulset,job,serviceaccount,persistentvolume-binder,disruption,garbagecollector,pvc-protection,resourcequota",
		"--flex-volume-plugin-dir="+filepath.Join(k.dir, "plugins"))...)
	return k
}

func (k *controlPlane) write(name, text string) string {
	k.t.Helper()
	path := filepath.Join(k.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		k.t.Fatal(err)
	}
	return path
}

// command gets none of this process's variables, which could name another cluster.
func (k *controlPlane) command(program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(k.t.Context(), program, args...)
	cmd.Dir, cmd.Env = k.dir, []string{"HOME=" + k.dir, "GOGC=200"}
	return cmd
}

// start runs a program until the test ends.
func (k *controlPlane) start(program string, args ...string) {
	k.t.Helper()
	cmd, log := k.command(program, args...), new(strings.Builder)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		k.t.Fatal(err)
	}
	k.t.Cleanup(func() {
		if err := cmd.Wait(); k.t.Failed() {
			k.t.Logf("%s: %v\n%s", program, err, log.String()[max(0, log.Len()-2000):])
		}
	})
}

func (k *controlPlane) kubectl(stdin string, args ...string) (string, error) {
	cmd := k.command("kubectl", append([]string{"--kubeconfig=" + k.config, "--request-timeout=1m", "--warnings-as-errors"}, args...)...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (k *controlPlane) must(stdin string, args ...string) string {
	k.t.Helper()
	out, err := k.kubectl(stdin, args...)
	if err != nil {
		k.t.Fatalf("kubectl %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return out
}

func (k *controlPlane) await(what string, ok func() bool) {
	k.t.Helper()
	poll.Within(k.t, 5*time.Minute, what, ok)
}
