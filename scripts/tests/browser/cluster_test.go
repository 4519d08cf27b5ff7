package browser_test

import (
	"testing"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.Main(m) }

// A cluster is real nodes with long election timeouts.
type cluster struct {
	*nodes.TestCluster
	t *testing.T
}

func prepare(t *testing.T, config nodes.Config) *cluster {
	t.Helper()
	config.Program, config.Flags = testtools.Program(t), append(nodes.StableFlags(), config.Flags...)
	return &cluster{nodes.Prepare(t, config), t}
}

func start(t *testing.T, config nodes.Config) *cluster {
	t.Helper()
	c := prepare(t, config)
	c.StartAll()
	return c
}

func (c *cluster) addPrincipal(name string, flags ...string) string {
	c.t.Helper()
	token, err := c.AddPrincipal(name, flags...)
	if err != nil {
		c.t.Fatal(err)
	}
	return token
}
