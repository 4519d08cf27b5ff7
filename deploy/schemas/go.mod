// Checks the dashboard against the types that Grafana publishes. It is a module of
// its own, so that the product does not depend on them.
module fencepost/deploy/schemas

go 1.27.0

toolchain go1.27.5

require github.com/grafana/grafana-foundation-sdk/go v0.0.22
