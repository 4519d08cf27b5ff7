# Everything that is done with this repository. `make help` lists it.
GO ?= go
BIN := bin/fencepost
STATICCHECK := honnef.co/go/tools/cmd/staticcheck@v0.8.2
# The build tags that keep code out of 'go test ./...'.
TAGS := suite,conformance,etcd
PROTOC_GEN_GO := google.golang.org/protobuf/cmd/protoc-gen-go@v1.36.12
# The commit that the program shows. Without a clone it is empty, unless the caller sets it.
# The test of .git keeps a source archive from taking the commit of a repository around it.
SOURCE_COMMIT ?= $(shell test -e .git && commit=$$(git rev-parse -q --verify HEAD 2>/dev/null) && \
	if test -z "$$(git status --porcelain)"; then echo $$commit; else echo $$commit.modified; fi)

# With CDPATH, a script's cd prints its target, or goes to another directory of that name.
unexport CDPATH

# All targets compile alike, and so do the builds that tests start. So each package is compiled once,
# also if a test builds a copy of it in another directory. Nothing here needs debug information.
export CGO_ENABLED := 0
export GOFLAGS := $(shell $(GO) env GOFLAGS) -trimpath -ldflags=-w -vet=off
# The compiler needs a fifth less processor time with one thread for each package, and less garbage collection.
GOFLAGS += '-gcflags=all=-dwarf=false -c=1' '-toolexec=env GOGC=300'
# These libraries are huge, and only tests and tools use them, so they are not optimized.
UNOPTIMIZED := k8s.io sigs.k8s.io go.etcd.io/etcd google.golang.org/grpc go.opentelemetry.io github.com/google/gnostic-models \
	github.com/chromedp github.com/grafana github.com/go-git github.com/ProtonMail github.com/cloudflare/circl
GOFLAGS += $(foreach library,$(UNOPTIMIZED),'-gcflags=$(library)/...=-dwarf=false -c=1 -N -l')

# $(call suite,DIR) runs the Go tests of a suite. They fail, and don't skip, if a tool is missing.
suite = FENCEPOST_TEST_TOOLS=all $(GO) test -C $(1) -tags suite -count 1 -timeout 60m $(TESTFLAGS)
DATABASES := scripts/tests/databases

THREE_NODES := $(filter bench bench-peers overload soak fleet,$(MAKECMDGOALS))
ifneq ($(and $(THREE_NODES),$(filter-out 3,$(NODES))),)
$(warning NODES=$(NODES) does not apply to: $(THREE_NODES))
endif

# No target is a file.
.PHONY: $(shell grep -oE '^[a-z-]+:' $(MAKEFILE_LIST) | tr -d :)

help:
	@awk -F ':.*## ' '/^### / {print gap substr($$0, 5); gap = "\n"} /^[a-z-]+:.*## / {printf "  %-18s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

### Every day

run: build ## run a three-node cluster in one process, on 127.0.0.1:7001 to 7003 (NODES=5)
	$(BIN) dev $(if $(NODES),--nodes $(NODES))

test: ## the short tests of the server, the command line, the Go client and the guards (TESTFLAGS=-count=1: uncached)
	GO=$(GO) scripts/test.sh short $(TESTFLAGS)

lint: ## gofmt, go vet, staticcheck
	@out=$$(gofmt -l $$(git ls-files '*.go' | grep -v '\.pb\.go$$')); if [ -n "$$out" ]; then echo "gofmt would change:"; echo "$$out"; exit 1; fi
	$(GO) vet -tags $(TAGS) ./...
	$(GO) vet -tags gendocs ./cmd/fencepost
	$(GO) run $(STATICCHECK) -tags $(TAGS) ./...

docs: build ## regenerate the OpenAPI document, the reference pages and NOTICE from the code
	$(GO) run -C httpapi/internal/apidocs/generate .
	$(GO) run -tags gendocs ./cmd/fencepost
	$(GO) run ./scripts/cmd/gendocs $(BIN)

ci: ## what CI runs: samples of all suites but overload, fleet, soak and kubelet (needs Debian 12, root and micromamba; CIFLAGS=--all: everything)
	.ci/run $(CIFLAGS)

### Build and try

# -buildvcs=false makes a clone and a source archive of one commit give the same bytes.
build: ## build bin/fencepost
	$(GO) build -trimpath -buildvcs=false -ldflags='-s -X main.sourceCommit=$(SOURCE_COMMIT)' -o $(BIN) ./cmd/fencepost

source-commit: # for scripts/version.sh
	@echo '$(SOURCE_COMMIT)'

cluster: build ## start three processes on the same ports (NODES=5; stop: scripts/cluster.sh stop)
	@scripts/cluster.sh start $(NODES)

kill-leaders: build ## kill one leader after the other for a minute, and see what clients notice (NODES=5 KILL_FOR=10s)
	@$(GO) run ./scripts/cmd/killleaders $(if $(NODES),-nodes $(NODES)) $(if $(KILL_FOR),-for $(KILL_FOR))

generate: ## regenerate fsm/fsmpb; needs protoc (Debian: protobuf-compiler)
	$(GO) install $(PROTOC_GEN_GO)
	PATH="$$PATH:$$($(GO) env GOPATH)/bin" protoc --go_out=. --go_opt=paths=source_relative --go_opt=Mfsm/fsmpb/fsm.proto=fsm/fsmpb fsm/fsmpb/fsm.proto

manifests: ## regenerate deploy/kubernetes*.yaml and the chart's copy of the alerts; needs helm
	scripts/manifests.sh

clean: ## remove what the targets above made
	@if [ -d .cluster ]; then scripts/cluster.sh stop; fi
	rm -rf bin dist .cluster

### Test the server and the Go client

test-long: ## what -short skips or shrinks
	GO=$(GO) scripts/test.sh long $(TESTFLAGS)

test-repeat: ## repeat the tests of 'make test' under load, and list those that fail by chance (about 15 minutes; ROUNDS=3 CHEAP_ROUNDS=500)
	GO=$(GO) scripts/repeat.sh

test-rest: ## what 'make test' leaves out: most tests with real processes, the simulator, the manual's commands, deployment, and tools
	GO=$(GO) scripts/test.sh rest $(TESTFLAGS)
	$(GO) test -C httpapi/internal/apidocs/generate -count 1 $(TESTFLAGS)
	$(GO) test -C scripts/peers $(TESTFLAGS) ./...

race: ## the tests with the race detector (TESTFLAGS=-short=false: at full size)
	GO=$(GO) scripts/test.sh race $(TESTFLAGS)

sim: ## simulated failovers with all checks (NODES=5 FAILOVERS=2000 ROUND_TRIP=30ms; about ten minutes; LONG=50: worlds that outlast the retention; COVERAGE=1: list the code that never ran)
	NODES=$(NODES) scripts/sim.sh

grid: ## the outage after a leader's fault, in each simulated situation (about 40 minutes; SEEDS=4 CELLS='^30ms/3/killed/')
	GRID_CELLS='$(or $(CELLS),.)' GRID_SEEDS=$(or $(SEEDS),16) GOGC=400 $(GO) test -C scripts/tests/sim -count 1 -timeout 6h -run TestP8_ElectionGrid

chaos: build ## kill, stop, cut off and confuse nodes under load, and check every answer (needs Linux; NODES=5 NEMESIS=kill-leader,power-cut HITS=20; SECURE=1: with TLS and permissions)
	NODES=$(NODES) scripts/chaos.sh

overload: build ## flood three nodes that share a processor: no holder may lose its lease (three minutes; needs two idle processors; SECURE=1 as for chaos)
	scripts/overload.sh

fleet: build ## 2,000 holders with TLS and a client each, through restarts and failovers (three minutes; needs Linux and an idle machine; FLEETFLAGS=-help)
	$(GO) build -o bin/fleet-worker ./scripts/cmd/fleet/worker
	$(GO) run ./scripts/cmd/fleet $(FLEETFLAGS)

soak: build ## ten minutes of load: the nodes' memory must stop growing (FAULTS_FOR=1h: a light load under the faults and checks of chaos)
	$(if $(FAULTS_FOR),NODES=3 SECURE=1 scripts/chaos.sh -soak $(FAULTS_FOR),$(GO) run ./scripts/cmd/soak)

planted: ## put known bugs into a copy of the sources: each must be found (about half an hour; PLANT=NAME)
	scripts/planted.sh

fuzz: ## fuzz the parsers of untrusted input, a minute for each target (FUZZTIME=10m)
	scripts/fuzz.sh $(FUZZTIME)

# The replays make much garbage and keep little.
spec: ## check the specification with TLC, and replay it through the code (needs Java and Maven)
	GOGC=400 $(call suite,.) -v -run '^Test(Fence|Delivery|Clock|Identity)$$' ./scripts/tests/spec ./cluster/internal/waits

api: ## Schemathesis and a generated client against the OpenAPI document (needs root and Node.js; SEED=2 EXAMPLES=100)
	FENCEPOST_TEST_SEED=$(SEED) FENCEPOST_TEST_EXAMPLES=$(EXAMPLES) $(call suite,scripts/tests/api) -v

compat: ## check upgrades, stored data, clients and names against the released commits (needs the git history, and the databases)
	$(call suite,scripts/tests/compat) -v -parallel 4
	$(call suite,$(DATABASES)/compat)

cross: ## compile and vet the product for macOS and Windows (QUICK=1: only check the types)
	GO=$(GO) scripts/cross.sh

lint-all: lint ## also shellcheck, ruff, mypy and eslint, which have to be installed
	STATICCHECK=$(STATICCHECK) TAGS=$(TAGS) scripts/lint.sh

### Test the clients and their adapters

python: ## pytest, and the installed package
	FENCEPOST_TEST_TOOLS=all GO=$(GO) scripts/python.sh
	$(call suite,scripts/tests/python)

typescript: ## npm test, also under Bun, and the installed package
	FENCEPOST_TEST_TOOLS=all GO=$(GO) scripts/typescript.sh
	$(call suite,scripts/tests/typescript)

java: ## mvn test, Checkstyle, and the installed jars
	FENCEPOST_TEST_TOOLS=all GO=$(GO) scripts/java.sh
	$(call suite,scripts/tests/java)

# Without a package as its argument, go test shows the output of a suite that passes: here, its repeats.
conformance: ## the Go, Python, TypeScript and Java clients against three nodes behind a fault proxy (needs root)
	$(call suite,scripts/tests/conformance) -tags conformance

lasting: ## leaders, members, waits and watches in all four languages, through each passing fault (about two minutes)
	$(call suite,scripts/tests/lasting)

integrations: ## Kubernetes controllers, gocron, goose, pgx, storage recipes, Terraform and the web page
	$(call suite,integrations) ./...
	test -n "$${SAMPLE_SEED:-}" || GO=$(GO) scripts/integrations-newest.sh
	$(call suite,scripts/tests/terraform)
	$(call suite,scripts/tests/tracing)
	FENCEPOST_TEST_OPERATIONS=$${OPERATIONS:-1000000} $(call suite,scripts/tests/browser)

### Test with databases

databases: ## the guard with PostgreSQL, MariaDB, MySQL and SQLite: 10,000 transactions each, with workers and servers killed
	FENCEPOST_TEST_TRANSACTIONS=$${TRANSACTIONS:-10000} FENCEPOST_TEST_FAULTS=$${FAULTS:-100} $(call suite,$(DATABASES)) -v -p 1 ./rules ./outbox ./faults

database-versions: ## the guard's rules and life on PostgreSQL 14 and 18 and on MySQL 8.0, from conda-forge (SERVERS=postgres14)
	GO=$(GO) scripts/database-versions.sh $(SERVERS)

# The tests mostly wait for each other's locks and timeouts, so several run at once.
orms: ## the ORM adapters on PostgreSQL, MySQL and MariaDB, and their workers paused and killed 50 times each (FAULTS=5)
	FENCEPOST_TEST_FAULTS=$${FAULTS:-50} $(call suite,$(DATABASES)/orms) -parallel 4

fence: ## dbt, pandas and other programs under 'lock --fence-login' and '--fence', paused and killed 50 times (FAULTS=12)
	FENCEPOST_TEST_FAULTS=$${FAULTS:-50} $(call suite,$(DATABASES)/fence) -parallel 4

partitions: ## 256 partitions with PostgreSQL through 100 joins, kills and pauses (FAULTS=20)
	FENCEPOST_TEST_FAULTS=$${FAULTS:-100} $(call suite,$(DATABASES)/partitions)

### Test installations

readme: ## the README's commands, run by an ordinary user in a source archive (needs root, and PostgreSQL 17 in PATH)
	$(call suite,scripts/tests/manual) -run '^TestReadme'

packaging: ## the release's archives and Debian packages, and the Go modules as users install them
	$(call suite,scripts/tests/packaging)

deployments: ## the Helm chart, the manifests and compose.yaml, with the real Helm, control plane and Compose (needs root)
	$(call suite,deploy/schemas)
	$(call suite,scripts/tests/deployments)

kubelet: build ## the chart and the image under a real kubelet, in an emulated machine (needs root)
	scripts/tests/kubelet/test.sh $(BIN)

systemd: ## the Debian package, its units, the recipes and the proxies on machines with a real systemd (needs root)
	$(call suite,scripts/tests/systemd) -parallel 4

# These tests mostly wait for timeouts of other programs, so many run at once.
edges: ## clients and recipes with nginx, HAProxy, DNS and a packet filter, in network namespaces (needs root)
	$(call suite,scripts/tests/edges) -parallel 10

### Measure

bench: build ## speed, memory with 100,000 leases, and outage after kill -9: three processes on loopback (about six minutes)
	scripts/bench.sh
	scripts/bench.sh --hold 100000 --works acquire-release,write --clients 64
	$(GO) run ./scripts/cmd/footprint
	$(GO) test -run '^$$' -bench '^BenchmarkMemory$$' -benchtime 1x ./fsm
	$(GO) run ./scripts/cmd/killleaders -for 20s

# Without GOFLAGS, etcd and its client are optimized like any program.
# With exec, no shell stands between make and the benchmark, so a SIGTERM to make ends both.
bench-peers: build ## all four clients beside ZooKeeper and etcd, as Markdown tables (about 25 minutes; BENCHFLAGS=-help)
	env -u GOFLAGS $(GO) build -C scripts/peers -tags etcd -o ../../bin/peers/peers
	exec env -u GOFLAGS GO=$(GO) bin/peers/peers $(BENCHFLAGS)

### Release

deb: build ## a Debian package of bin/fencepost, in dist/
	scripts/deb.sh $(BIN)

ARCHITECTURES := amd64 arm64
release: ## Debian packages and static programs for Linux on amd64 and arm64, in dist/
	scripts/release.sh $(ARCHITECTURES)

module: ## rename the Go module everywhere (NAME=github.com/you/fencepost)
	@scripts/module.sh "$(NAME)"
