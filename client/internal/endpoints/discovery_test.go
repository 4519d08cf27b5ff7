package endpoints

import (
	"errors"
	"net/http"
	"slices"
	"testing"

	"fencepost/httpapi/wire"
)

func TestAnOlderListOfMembersIsIgnored(t *testing.T) {
	d := NewDiscovery(newTestSet(t, nil, "http://a"), nil)
	newer := d.recordMembers(&wire.Cluster{ClusterID: "c", Index: 9}, []string{"http://b"})
	older := d.recordMembers(&wire.Cluster{ClusterID: "c", Index: 8}, []string{"http://a"})
	if !newer || older {
		t.Errorf("the members are %q", d.urls)
	}
}

// clusters is a network in which each host answers as a node of the cluster that it maps to.
type clusters map[string]string

func (c clusters) RoundTrip(r *http.Request) (*http.Response, error) {
	id, ok := c[r.URL.Host]
	if !ok {
		return nil, errors.New("connection refused")
	}
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{wire.HeaderCluster: {id}}, Body: http.NoBody}, nil
}

func TestOnlyMembersThatAnswerForTheClusterAreUsed(t *testing.T) {
	s := newTestSet(t, clusters{"a": "ours", "b": "ours", "stranger": "theirs"}, "http://a")
	cluster := &wire.Cluster{ClusterID: "ours"}
	for _, addr := range []string{"a", "b", "stranger", "dead", "bad host", "u:p@b"} {
		cluster.Nodes = append(cluster.Nodes, wire.Node{HTTPAddr: addr})
	}
	NewDiscovery(s, nil).VerifyMembers(t.Context(), "http://a", cluster)
	var got []string
	for _, e := range s.List() {
		got = append(got, e.URL)
	}
	if want := []string{"http://a", "http://b"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
