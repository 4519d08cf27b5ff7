//go:build suite

package deployments

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/testnet"
)

// A podNetwork is a bridge, on which no address is used twice. A Service has no address of its own:
// its name resolves to its pods.
type podNetwork struct {
	*testnet.Network
	attached int
	names    map[string][]string
}

func newPodNetwork(t *testing.T, network *testnet.Network) *podNetwork {
	must(t, syscall.Mount("none", "/run", "tmpfs", 0, "")) // for 'ip netns'
	// Without an address of its own, a bridge takes that of a port, and changes it as pods come and go.
	must(t, shell(`ip link add name pods address 02:00:00:00:00:01 type bridge; ip addr add "$1/16" dev pods; ip link set pods up`, gateway))
	relayDNS(t)
	return &podNetwork{Network: network}
}

func (n *podNetwork) attach(uid string) (address string, err error) {
	n.attached++
	host := n.attached + 1 // the gateway is the first
	address = fmt.Sprintf("10.99.%d.%d", host/256, host%256)
	return address, shell(`ip netns add "$1"; ip link add "$2" up master pods type veth peer name eth0 netns "$1"
printf 'addr add %s/16 dev eth0\nlink set eth0 up\nlink set lo up\n' "$3" | ip -n "$1" -batch -`, uid, fmt.Sprint("veth", n.attached), address)
}

func (n *podNetwork) detach(uid string) error { return shell(`ip netns delete "$1"`, uid) }

// publish updates the names of Services and their pods.
func (n *podNetwork) publish(services map[string]object, pods map[string]*pod) {
	names := map[string][]string{}
	for name := range n.names {
		names[name] = nil
	}
	for _, service := range services {
		name := service.Metadata.Name + "." + service.Metadata.Namespace + ".svc"
		for _, p := range pods {
			if !selects(service, p) {
				continue
			}
			names[name] = append(names[name], p.address)
			if p.Spec.Subdomain == service.Metadata.Name {
				names[p.Spec.Hostname+"."+name] = []string{p.address}
			}
		}
	}
	for name, addresses := range names {
		n.Name(name, addresses...)
	}
	n.names = names
}

func selects(service object, p *pod) bool {
	for label, value := range service.Spec.Selector {
		if p.Metadata.Labels[label] != value {
			return false
		}
	}
	return service.Metadata.Namespace == p.Metadata.Namespace && (p.ready || service.Spec.PublishNotReadyAddresses)
}

// relayDNS lets pods reach testnet's name server, which listens on loopback.
func relayDNS(t *testing.T) {
	pods, err := net.ListenPacket("udp4", gateway+":53")
	must(t, err)
	server, err := net.Dial("udp4", "127.0.53.1:53")
	must(t, err)
	var relaying sync.WaitGroup
	relaying.Go(func() {
		defer server.Close()
		packet := make([]byte, 1500)
		for {
			size, from, err := pods.ReadFrom(packet)
			if err != nil {
				return
			}
			server.SetDeadline(time.Now().Add(time.Minute))
			server.Write(packet[:size])
			if size, err = server.Read(packet); err == nil {
				pods.WriteTo(packet[:size], from)
			}
		}
	})
	t.Cleanup(func() {
		pods.Close()
		relaying.Wait()
	})
}

// serveLogs answers the API server on the kubelets' port, for 'kubectl logs'.
func serveLogs(t *testing.T, dir string) {
	routes := http.NewServeMux()
	routes.HandleFunc("/containerLogs/{namespace}/{pod}/{container}", func(w http.ResponseWriter, r *http.Request) {
		http.ServeFile(w, r, filepath.Join(dir, r.PathValue("namespace"), r.PathValue("pod")+".log"))
	})
	listener, err := net.Listen("tcp", gateway+":10250")
	must(t, err)
	server := httptest.NewUnstartedServer(routes)
	server.Listener.Close()
	server.Listener = listener
	server.StartTLS()
	t.Cleanup(server.Close)
}
