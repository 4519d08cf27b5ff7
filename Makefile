# Everything that is done with this repository. `make help` lists it.
GO ?= go
BIN := bin/fencepost
NODES ?= 3
STATICCHECK := honnef.co/go/tools/cmd/staticcheck@v0.8.2
# Build tags of the suites that have their own target.
TAGS := api,compat,conformance,deployments,edges,etcd,integrations,java,orms,partitions,spec,systemd
PROTOC_GEN_GO := google.golang.org/protobuf/cmd/protoc-gen-go@v1.36.12
# The commit that the program shows. Without a clone it is empty, unless the caller sets it.
# The test of .git keeps a source archive from taking the commit of a repository around it.
SOURCE_COMMIT ?= $(shell test -e .git && commit=$$(git rev-parse -q --verify HEAD 2>/dev/null) && \
	if test -z "$$(git status --porcelain)"; then echo $$commit; else echo $$commit.modified; fi)

.PHONY: help build run cluster kill-leaders test test-long race lint lint-all fuzz bench pgo chaos generate module clean cuts sim planted databases orms deb release integrations edges compat conformance partitions deployments cross

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  %-12s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

# The profile is not named default.pgo: Go would then use it for tests too, and compile every package twice.
PGO_PROFILE := cmd/fencepost/cpu.pgo
# A first trial should not wait for the optimizer.
run cluster kill-leaders: PGO_PROFILE := off

# -buildvcs=false makes a clone and a source archive of one commit give the same bytes.
build: ## build bin/fencepost
	CGO_ENABLED=0 $(GO) build -trimpath -buildvcs=false -pgo=$(PGO_PROFILE) -ldflags='-s -X main.sourceCommit=$(SOURCE_COMMIT)' -o $(BIN) ./cmd/fencepost

.PHONY: source-commit
source-commit: # for scripts/version.sh
	@echo '$(SOURCE_COMMIT)'

run: build ## run a three-node cluster in one process, on 127.0.0.1:7001 to 7003
	$(BIN) dev

cluster: build ## start three processes on the same ports (NODES=5; stop: scripts/cluster.sh stop)
	@scripts/cluster.sh start $(NODES)

kill-leaders: build ## kill one leader after the other for a minute, and see what clients notice
	@$(GO) run ./scripts/cmd/killleaders

test: ## the tests, except the long ones (about four minutes; TESTFLAGS=-shuffle=on)
	GO=$(GO) scripts/test.sh short $(TESTFLAGS)

test-long: ## the long tests, and the race detector on clients, whole nodes and real servers
	GO=$(GO) scripts/test.sh long $(TESTFLAGS)

databases: ## the guard with PostgreSQL, MariaDB, MySQL and SQLite: 10,000 transactions each, with workers and servers killed
	cd scripts/tests/databases && FENCEPOST_TEST_TOOLS=all FENCEPOST_TEST_TRANSACTIONS=$${TRANSACTIONS:-10000} FENCEPOST_TEST_FAULTS=$${FAULTS:-100} $(GO) test -v -timeout 60m

.PHONY: database-versions
database-versions: ## the guard's rules and life on PostgreSQL 14 and 18 and on MySQL 8.0, from conda-forge (SERVERS=postgres14)
	GO=$(GO) scripts/database-versions.sh $(SERVERS)

# The tests mostly wait for each other's locks and timeouts, so several run at once.
orms: ## the ORM adapters on PostgreSQL, MySQL and MariaDB, and their workers paused and killed 50 times each (FAULTS=5)
	cd scripts/tests/databases && FENCEPOST_TEST_TOOLS=all FENCEPOST_TEST_FAULTS=$${FAULTS:-50} $(GO) test -tags orms,only -vet=off -ldflags=-w -run '^TestORM' -parallel 4 -timeout 60m $(TESTFLAGS)

integrations: build ## the Python and TypeScript packages, Kubernetes controllers, gocron, goose, storage recipes, Terraform, the web page and the packages
	scripts/pythons.sh
	FENCEPOST_TEST_TOOLS=all $(GO) test -tags integrations -vet=off -count 1 -timeout 20m ./scripts/tests/python ./scripts/tests/typescript
	cd integrations && FENCEPOST_TEST_TOOLS=all $(GO) test -vet=off -count 1 ./...
	FENCEPOST_TEST_TOOLS=all $(GO) test -tags integrations -vet=off -count 1 -timeout 20m ./scripts/tests/terraform ./scripts/tests/packaging
	cd scripts/tests/browser && FENCEPOST_TEST_TOOLS=all FENCEPOST_TEST_OPERATIONS=$${OPERATIONS:-1000000} $(GO) test -vet=off -count 1 -timeout 20m

.PHONY: java java-bench
java: build ## the Java modules: Checkstyle, and their tests on Java 17 and 25
	GO=$(GO) scripts/java.sh

java-bench: ## the Java rows of bench-peers: the client beside Curator on ZooKeeper (four minutes)
	$(MAKE) bench-peers BENCHFLAGS="-rows Java -ranges -warm-up $${WARM_UP:-30}s -rounds $${ROUNDS:-9}"

# These tests mostly wait for timeouts of other programs, so many run at once.
edges: ## clients and recipes with nginx, HAProxy, DNS and a packet filter, in network namespaces (needs root)
	FENCEPOST_TEST_TOOLS=all $(GO) test -tags edges -count 1 -vet=off -ldflags=-w -parallel 10 -timeout 20m ./scripts/tests/edges

# Without a package as its argument, go test shows the output of a suite that passes: here, its repeats.
conformance: ## the Go, Python, TypeScript and Java clients against three nodes behind a fault proxy (needs root)
	FENCEPOST_TEST_TOOLS=all $(GO) test -C scripts/tests/conformance -tags conformance -vet=off -ldflags=-w -timeout 20m

.PHONY: api
api: ## Schemathesis and a generated client against the OpenAPI document (needs root and Node.js 22.18; SEED=2 EXAMPLES=100)
	FENCEPOST_TEST_TOOLS=all FENCEPOST_TEST_SEED=$(SEED) FENCEPOST_TEST_EXAMPLES=$(EXAMPLES) $(GO) test -C scripts/tests/api -tags api -vet=off -ldflags=-w -v -timeout 20m

partitions: build ## 256 partitions with PostgreSQL through 100 joins, kills and pauses
	cd scripts/tests/databases && FENCEPOST_TEST_TOOLS=all $(GO) test -tags partitions,only -vet=off -count 1 -timeout 20m

deployments: ## deploy/compose.yaml and kubernetes.yaml with the real Compose, API server and scheduler
	FENCEPOST_TEST_TOOLS=all $(GO) test -tags deployments -vet=off -count 1 ./scripts/tests/deployments

.PHONY: systemd
systemd: ## the Debian package, its units, the recipes and the proxies on machines with a real systemd (needs root)
	$(GO) test -C scripts/tests/systemd -tags systemd -vet=off -ldflags=-w -parallel 4 -timeout 30m $(TESTFLAGS)

cross: ## compile and vet the product for macOS and Windows
	GO=$(GO) scripts/cross.sh

race: ## all tests at full size, with the race detector wherever there is concurrency (slow)
	GO=$(GO) scripts/test.sh race $(TESTFLAGS)

lint: ## gofmt, go vet, staticcheck
	@out=$$(gofmt -l $$(git ls-files '*.go' | grep -v '\.pb\.go$$')); if [ -n "$$out" ]; then echo "gofmt would change:"; echo "$$out"; exit 1; fi
	$(GO) vet -tags $(TAGS) ./...
	$(GO) vet -tags gendocs ./cmd/fencepost
	cd scripts/tests/databases && $(GO) vet -tags $(TAGS)
	cd deploy/schemas && $(GO) vet
	$(GO) run $(STATICCHECK) -tags $(TAGS) ./...

lint-all: lint ## also shellcheck, ruff, mypy and eslint, which have to be installed
	STATICCHECK=$(STATICCHECK) TAGS=$(TAGS) scripts/lint.sh

fuzz: ## fuzz the parsers of untrusted input, a minute for each target (FUZZTIME=10m)
	scripts/fuzz.sh $(FUZZTIME)

bench: build ## speed, memory with 100,000 leases, and outage after kill -9: three processes on loopback (about six minutes)
	scripts/bench.sh
	scripts/bench.sh --hold 100000 --works acquire-release,write --clients 64
	$(GO) run ./scripts/cmd/footprint
	$(GO) test -vet=off -run '^$$' -bench '^BenchmarkMemory$$' -benchtime 1x ./fsm
	$(GO) run ./scripts/cmd/killleaders -for 20s

# With exec, no shell stands between make and the benchmark, so a SIGTERM to make ends both.
.PHONY: bench-peers
bench-peers: build ## all four clients beside ZooKeeper and etcd, as Markdown tables (nine minutes; BENCHFLAGS=-help)
	$(GO) build -C scripts/peers -tags etcd -o ../../bin/peers/peers
	exec env GO=$(GO) bin/peers/peers $(BENCHFLAGS)

pgo: build ## record a new CPU profile, by which the compiler optimizes 'make build' (two minutes)
	scripts/pgo.sh

chaos: build ## kill, stop, cut off and confuse nodes under load, and check every answer (NODES=5 NEMESIS=N1,N6 HITS=20)
	NODES=$(NODES) scripts/chaos.sh

sim: ## simulated failovers with all checks (NODES=5 FAILOVERS=2000; a few minutes)
	NODES=$(NODES) scripts/sim.sh

# The replays make much garbage and keep little.
.PHONY: spec
spec: ## check the specification with TLC, and replay it through the code (needs Java and Maven)
	FENCEPOST_TEST_TOOLS=all GOGC=400 $(GO) test -tags spec -vet=off -ldflags=-w -count 1 -v -timeout 60m -run '^Test(Fence|Delivery|Clock|Identity)$$' ./scripts/tests/spec ./cluster/internal/waits

planted: ## put known bugs into a copy of the sources: each must be found (about half an hour; PLANT=NAME)
	scripts/planted.sh

compat: ## check upgrades, stored data, clients and names against the released commits (needs the git history, and the databases)
	$(GO) test -tags compat -count 1 -v -parallel 4 -timeout 30m ./scripts/tests/compat
	cd scripts/tests/databases && FENCEPOST_TEST_TOOLS=all $(GO) test -tags compat,only -vet=off -count 1 -timeout 30m

# This is no suite of its own: it repeats one test of 'make test' more often.
cuts: ## 50 times: a host under 'fencepost lock' is cut off, and the next takes over
	FENCEPOST_TEST_CUTS=50 $(GO) test -count 1 -v -run 'P7_CutOff' ./scripts/tests/endtoend

generate: ## make fsm/fsmpb anew; needs protoc (Debian: protobuf-compiler)
	$(GO) install $(PROTOC_GEN_GO)
	PATH="$$PATH:$$($(GO) env GOPATH)/bin" protoc --go_out=. --go_opt=paths=source_relative --go_opt=Mfsm/fsmpb/fsm.proto=fsm/fsmpb fsm/fsmpb/fsm.proto

.PHONY: docs
docs: build ## regenerate the OpenAPI document, the reference pages and NOTICE from the code
	$(GO) run ./httpapi/internal/apidocs/generate
	$(GO) run -tags gendocs ./cmd/fencepost
	$(GO) run ./scripts/cmd/gendocs $(BIN)

deb: build ## a Debian package of bin/fencepost, in dist/
	scripts/deb.sh $(BIN)

release: ## Debian packages and static programs for Linux on amd64 and arm64, in dist/
	scripts/release.sh

module: ## rename the Go module everywhere (NAME=github.com/you/fencepost)
	@scripts/module.sh "$(NAME)"

clean: ## remove what the targets above made
	@if [ -d .cluster ]; then scripts/cluster.sh stop; fi
	rm -rf bin dist .cluster
