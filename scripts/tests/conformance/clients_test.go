//go:build conformance && linux

package conformance

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/tests/typescript"
)

// root is the repository's, where adapters run.
const root = "../../.."

var adapterFlag = flag.String("adapter", "", "check only the client behind this shell command, which runs in the repository's root")

// A subject is a client under test.
type subject struct {
	name string
	// prepare builds the adapter, or skips if a tool is missing, and returns the shell command that runs it.
	prepare func(*testing.T) string
}

func subjects() []subject {
	if *adapterFlag != "" {
		return []subject{{"adapter", func(*testing.T) string { return *adapterFlag }}}
	}
	return []subject{
		{"go", func(t *testing.T) string { return buildGoAdapter(t) }},
		{"python", python("sync")},
		{"asyncio", python("async")},
		{"typescript", func(t *testing.T) string {
			return "exec node '" + typescript.Build(t, root) + "/dist/conformance/adapter.js'"
		}},
		{"java", prepareJava},
	}
}

// python is the prepare function of the Python adapter. It compiles the modules once, into a directory
// of the test, because the cases start the adapter about a hundred times.
func python(mode string) func(*testing.T) string {
	return func(t *testing.T) string {
		testtools.Need(t, "python3")
		// python3 may be a version manager's script, which takes longer to start than Python does.
		program, err := exec.Command("python3", "-c", "import sys; print(sys.executable, end='')").Output()
		if err != nil {
			t.Fatalf("finding Python: %v", err)
		}
		command := "exec env -u PYTHONDONTWRITEBYTECODE '" + string(program) + "' -X pycache_prefix='" + t.TempDir() + "' client/python/conformance/adapter.py " + mode
		compile := exec.Command("sh", "-c", command)
		compile.Dir = root
		if out, err := compile.CombinedOutput(); err != nil {
			t.Fatalf("starting the Python adapter: %v\n%s", err, out)
		}
		return command
	}
}

func buildGoAdapter(t *testing.T, flags ...string) (command string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "goadapter")
	build := exec.Command("go", append(append([]string{"build", "-ldflags=-w", "-o", path}, flags...), "./goadapter")...)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building the Go adapter: %v\n%s", err, out)
	}
	return "exec '" + path + "'"
}

// A testCase's name begins with the rule of docs/reference/clients.md that it checks.
type testCase struct {
	name string
	run  func(*scene)
}

func cases() []testCase {
	return []testCase{
		{"C1 every error code", everyCode},
		{"C1 every error code after a lost answer", everyCodeAfterALostAnswer},
		{"C1 no answer", noAnswer},
		{"C1 nobody listens", nobodyListens},
		{"C1 held by another", heldByAnother},
		{"C2 answers of a proxy", answersOfAProxy},
		{"C2 refusals of a proxy after a lost answer", proxyRefusalsAfterALostAnswer},
		{"C2 a grant without a token", foreignGrant},
		{"C2 a page at one endpoint", foreignEndpoint(maintenancePage)},
		{"C2 an empty body at one endpoint", foreignEndpoint(emptySuccess)},
		{"C2 other JSON at one endpoint", foreignEndpoint(lookalike)},
		{"C2 a page at every endpoint", onlyForeignEndpoints(maintenancePage)},
		{"C2 an empty body at every endpoint", onlyForeignEndpoints(emptySuccess)},
		{"C2 other JSON at every endpoint", onlyForeignEndpoints(lookalike)},
		{"C2 a fake node leaves fields out", fakeNode},
		{"C2 a proxy strips our headers", strippedHeaders},
		{"C2 an ingress loses its route", ingressLosesItsRoute},
		{"C2 an ingress that never had a route", ingressThatNeverHadARoute},
		{"C2 an ingress loses its route as a job ends", recordOutlastsALostRoute},
		{"C2 two ingresses lose their routes", secondEndpointHasNoRoute(faultproxy.ErrorPage(404), false)},
		{"C2 only the unused ingress gets its route back", secondEndpointHasNoRoute(faultproxy.ErrorPage(404), true)},
		{"C2 a mistyped endpoint beside one that fails", secondEndpointHasNoRoute(faultproxy.Refuse("no_leader"), false)},
		{"C2 a candidate that never had a route", candidateThatNeverHadARoute},
		{"C2 http_proxy", forwardProxy},
		{"C3 lost answers", lostAnswers},
		{"C3 duplicate requests", duplicateRequests},
		{"C3 late request", lateRequest},
		{"C4 a node that resets", badNode(faultproxy.Reset)},
		{"C4 a node that hangs", badNode(faultproxy.Hang)},
		{"C4 a node that trickles", badNode(faultproxy.Trickle)},
		{"C4 a node without a leader", badNode(faultproxy.Refuse("no_leader"))},
		{"C4 every kind of bad address", everyKindOfBadAddress},
		{"C4 a name moves to another address", nameMovesToAnotherAddress},
		{"C4 every call ends with the patience", everyCallEndsWithThePatience},
		{"C4 leader kill", leaderKill},
		{"C4 hung leader", hungLeader},
		{"C5 late grant", lateGrant},
		{"C5 late renewal", lateRenewal},
		{"C5 the wait is not counted", waitIsNotCounted},
		{"C6 kept beyond its TTL", keptBeyondItsTTL},
		{"C6 two hung nodes", twoHungNodes},
		{"C6 the first name server is silent", firstNameServerIsSilent},
		{"C6 all name servers are silent", allNameServersAreSilent},
		{"C6 a cut-off node behind a load balancer", cutOffNodeBehindABalancer},
		{"C7 cut off", cutOff},
		{"C7 paused process", pausedProcess},
		{"C7 blocked event loop", blockedEventLoop},
		{"C7 ended by the cluster", endedByTheCluster},
		{"C7 renewed by a new cluster", renewedByANewCluster},
		{"C7 ended unnoticed", endedUnnoticed},
		{"C7 a leader that only blocks", leaderThatOnlyBlocksLosesItsLease},
		{"C8 released after the work", releasedAfterTheWork},
		{"C8 cancelled wait", cancelledWait},
		{"C8 cancel crosses the grant", cancelCrossesTheGrant},
		{"C8 cancel overtakes the acquire", cancelOvertakesTheAcquire},
		{"C8 unknown acquire", unknownAcquire},
		{"C8 a candidate stops while it waits", candidateStopsWhileItWaits},
		{"C8 a candidate stops while it leads", candidateStopsWhileItLeads},
		{"C8 a candidate stops while it pauses", candidateStopsWhileItPauses},
		{"C9 place over a failover", placeOverAFailover},
		{"C9 long wait", longWait},
		{"C9 the end of a repeated wait names the holder", repeatedWaitNamesTheHolder},
		{"C9 wait at a hung node", waitAtAHungNode},
		{"C9 wait behind nginx", waitBehindNginx},
		{"C9 wait outlasts an outage", waitOutlastsAnOutage},
		{"C9 the place is gone", placeIsGone},
		{"C9 the grant is gone", grantIsGone},
		{"C9 a frozen standby", frozenStandby},
		{"C9 a wait after an idle time", waitAfterAnIdleTime},
		{"C10 renewals replace polls", renewalsReplacePolls},
		{"C10 all nodes are replaced", allNodesAreReplaced},
		{"C11 guarded keys", guardedKeys},
		{"C11 transactions", transactions},
		{"C11 a transaction under several leases", transactionUnderSeveralLeases},
		{"C12 15-digit tokens", largeTokens},
		{"C12 16-digit tokens", largestTokens},
		{"C12 names that need escaping", awkwardNames},
		{"C12 invalid names", invalidNames},
		{"C12 values", values},
		{"C12 values that are too large", tooLargeValues},
		{"C13 broken streams", brokenStreams},
		{"C13 silent stream", silentStream},
		{"C13 empty streams", emptyStreams},
		{"C13 compacted", compacted},
		{"C13 streams follow the other calls", streamsFollowTheOtherCalls},
		{"C13 streams that deliver stay", streamsThatDeliverStay},
		{"C13 streams stay in a slow cluster", streamsStayInASlowCluster},
		{"C14 once for a value", onceForAValue},
		{"C14 once per period", oncePerPeriod},
		{"C14 at most once", atMostOnce},
		{"C14 an attempt keeps late_at", attemptKeepsLateAt},
		{"C14 a damaged record", onceWithADamagedRecord},
		{"C14 a run that cannot be recorded", onceThatCannotBeRecorded},
		{"C14 a success outlasts an outage", successOutlastsAnOutage},
		{"C15 TLS and bearer tokens", bearerTokens},
		{"C15 client certificates", clientCertificates},
		{"C15 a revoked waiter", revokedWaiter},
		{"C15 a waiter is revoked after several attempts", revokedAfterSeveralAttempts},
		{"C15 the name is verified", nameIsVerified},
		{"C15 a name with a trailing dot", nameWithATrailingDot},
		{"C15 secrets stay secret", secretsStaySecret},
		{"C16 the token file is reread", tokenFileIsReread},
		{"C16 a broken token file", brokenTokenFile},
		{"C16 a removed CA", removedCA},
		{"C16 a certificate that is not valid", invalidReplacement},
		{"C17 a refused token is retried", refusedTokenIsRetried},
		{"C17 every call outlasts a rotation", everyCallOutlastsARotation},
		{"C17 a wait moves to the new token", waitMovesToTheNewToken},
		{"C17 token, certificate and CA rotate, and the nodes restart", everythingRotates},
		{"C18 each renewal takes 2.2 s", slowRenewals(10*time.Second, slowness)},
		{"C18 each renewal takes half the TTL", slowRenewals(24*time.Second, 12*time.Second)},
		{"C18 an overdue renewal counts from its sending", overdueRenewalCountsFromItsSending},
		{"C18 slow renewals end with the lease", slowRenewalsEndWithTheLease},
		{"C18 a slow acquire", slowAcquire},
		{"C18 every request is slow", everyRequestIsSlow},
		{"C19 renewals go in batches", renewalsGoInBatches},
		{"C19 waiters share their probes", waitersShareTheirProbes},
		{"C19 only a first renewal can wait", onlyAFirstRenewalCanWait},
		{"C20 spares are closed with very few descriptors", sparesAreClosed},
		{"C20 no spares with few descriptors", noSparesWithFewDescriptors},
		{"C20 few descriptors", fewDescriptors},
		{"C20 connections are kept", connectionsAreKept},
		{"C21 a busy process", busyProcess},
		{"C22 a loss is logged", lossIsLogged},
		{"C22 a wait for its own lease", waitForOwnLease},
		{"C22 an endless wait with the wrong CA", endlessWaitWithTheWrongCA},
		{"C23 hooks in order", hooksInOrder("report")},
		{"C23 hooks that throw", hooksInOrder("throw")},
		{"C23 hooks that block", hooksThatBlock},
		{"C24 read a lease", readALease},
		{"C24 list keys", listKeys},
		{"C24 slots and metadata", sharedLease},
		{"C25 a failover costs few connections", failoverCostsFewConnections},
		{"C25 a slow cluster keeps its connections", slowClusterKeepsItsConnections},
		{"C25 errors cost few connections", errorsCostFewConnections},
		{"C25 a NAT forgets all connections", natForgetsAllConnections},
		{"C25 only holders and waiters keep connections warm", onlyHoldersAndWaitersKeepConnectionsWarm},
		{"C26 TLS settings mean https", tlsSettingsMeanHTTPS},
		{"C26 an auth token for another machine means https", authTokenMeansHTTPS},
		{"C26 an auth token leaves loopback and http alone", authTokenKeepsPlainHTTP},
		{"C26 no fallback to plain HTTP", noFallbackToPlainHTTP},
		{"C26 an endpoint without TLS is named", clearTextIsNamed},
		{"C27 keys and leases", mirrorKeysAndLeases},
		{"C27 only whole steps", mirrorShowsWholeSteps},
		{"C27 never back", mirrorNeverGoesBack},
		{"C27 a slow loop", mirrorWithASlowLoop},
		{"C27 an outage", mirrorOutlastsAnOutage},
		{"C27 refusals", mirrorEndsAtARefusal},
		{"C27 old nodes", mirrorAtOldNodes},
		{"C27 a frozen node", mirrorLeavesAFrozenNode},
		{"C27 only silence ends a connection", mirrorKeepsALiveConnection},
		{"C27 the token and the CAs rotate", mirrorOutlastsARotation},
		{"C28 a call names the answer, and the nodes that are down", callNamesTheAnswer},
		{"C28 a lost lease names them, too", lossNamesTheAnswer},
		{"C28 an endless wait logs them", waitLogsTheAnswer},
		{"C28 the other nodes hang", lossWhileOthersHang},
		{"C28 an outdated answer", outdatedAnswer},
		{"C28 one node is down", oneNodeDownIsNoOutage},
	}
}

func TestMain(m *testing.M) {
	flag.Set("test.parallel", "24") // most cases wait; the command line overrides this
	testtools.Main(m)
}

func TestClients(t *testing.T) {
	t.Parallel()
	shared := newScene(t, "", nil)
	shared.ownCluster()
	shared.restore(0)
	meter := shared.meterStalls()
	for _, subject := range subjects() {
		t.Run(subject.name, func(t *testing.T) {
			t.Parallel()
			command := subject.prepare(t)
			for _, c := range cases() {
				t.Run(c.name, func(t *testing.T) {
					t.Parallel()
					runCase(t, meter, os.Stdout, func(t testing.TB) { c.run(newScene(t, command, shared.cluster)) })
				})
			}
		})
	}
}
