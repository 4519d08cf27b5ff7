package forward

import (
	"bytes"
	"errors"
	"io"
	"net/http"

	"fencepost/cluster/certs"
	"fencepost/httpapi/internal/trunk"
	"fencepost/internal/peers"
)

// This file decides whether a request goes to the leader on a trunk, which is a connection that many requests share, or
// plainly, on a connection of its own.

// newTrunks returns a transport for each kind of traffic. secure has this node's certificates, and is nil without TLS.
func (f *Forwarder) newTrunks(secure *certs.Source) map[trunk.Traffic]http.RoundTripper {
	sign := func(r *http.Request) {
		peers.Route{}.Mark(r.Header, f.node.Status().Name) // as forwarded, so that it doesn't count as a client's
		if f.access != nil {
			SignNode(f.access, r)
		}
	}
	credentials := func() any {
		var versions [2]<-chan struct{} // each reload makes a new channel
		if secure != nil {
			versions[0] = secure.Changed()
		}
		if f.access != nil {
			versions[1] = f.access.Changed()
		}
		return versions
	}
	client := f.monitor.Client()
	trunks := map[trunk.Traffic]http.RoundTripper{}
	for traffic := range trunk.MaxUnits {
		trunks[traffic] = client.Derive(func(plain http.RoundTripper) http.RoundTripper {
			return &trunk.Transport{Traffic: traffic, Plain: plain, Sign: sign, Credentials: credentials, Timeout: client.Timeout()}
		})
	}
	return trunks
}

// traffic returns the kind of trunk that is for the request.
func (req *Request) traffic() trunk.Traffic {
	switch {
	case req.Urgent:
		return trunk.Urgent
	case req.MaxWait > 0:
		return trunk.Waits
	}
	return trunk.Ordinary
}

// send sends out, which was built from req, to a hop. It uses the trunk for traffic if it can, and otherwise the
// transport plain.
func (f *Forwarder) send(out *http.Request, req *Request, to peers.Route, traffic trunk.Traffic, plain http.RoundTripper) (*http.Response, error) {
	if !req.FitsTrunk || to.Relayed() || len(req.Content) > trunk.MaxRequestBytes {
		return plain.RoundTrip(out)
	}
	resp, err := f.trunks[traffic].RoundTrip(out)
	if !errors.Is(err, trunk.ErrSendPlainly) {
		return resp, err
	}
	if len(req.Content) > 0 { // the trunk may have read the body
		out.Body = io.NopCloser(bytes.NewReader(req.Content))
	}
	return plain.RoundTrip(out)
}
