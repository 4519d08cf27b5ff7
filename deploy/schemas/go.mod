// Checks the dashboard against the types that Grafana publishes. It is a module of
// its own, so that the product does not depend on them.
module fencepost/deploy/schemas

go 1.26.0

toolchain go1.26.12

require github.com/grafana/grafana-foundation-sdk/go v0.0.22
