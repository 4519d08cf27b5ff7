package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fencepost/scripts/peers/load"
	"fencepost/scripts/peers/systems"
	"fencepost/scripts/testkit/nodes"
)

// A cluster is a running system.
type cluster interface {
	load.Service
	load.Network
	Addresses() []string
	Version(context.Context) (string, error)
	ProgramEnv(context.Context) ([]string, error)
}

// A testbed starts clusters and programs when they are first needed, and keeps them until the distance changes.
type testbed struct {
	options   options
	dir       string
	installer installer
	distance  systems.Distance // of all running clusters
	clusters  map[string]cluster
	programs  map[string]*systems.Program
	started   []io.Closer
	versions  map[string]string // by the cluster's name
}

func newTestbed(o options, dir string) *testbed {
	return &testbed{
		options:   o,
		dir:       dir,
		installer: installer{},
		clusters:  map[string]cluster{},
		programs:  map[string]*systems.Program{},
		versions:  map[string]string{},
	}
}

func (b *testbed) runner(ctx context.Context, s scenario, contender string) (runner, error) {
	if s.language != golang {
		program, err := b.program(ctx, s.language, contender)
		if err != nil {
			return nil, err
		}
		return program.Run, nil
	}
	distance := systems.Distance{RoundTrip: s.turn.RoundTrip, Packets: s.turn.OpenLoop()}
	c, err := b.cluster(ctx, clusterOf(contender), distance)
	if err != nil {
		return nil, err
	}
	service := withClient(c, s, contender)
	switch s.callers {
	case lightSpread:
		service = &systems.Spread{Service: service, Addresses: c.Addresses()}
	case lightAtFollower:
		service = systems.AtFollower{Service: service, Addresses: c.Addresses()}
	}
	return goRunner(service), nil
}

// withClient chooses among fencepost's clients. The peers have only one.
func withClient(c cluster, s scenario, contender string) load.Service {
	fencepost, isFencepost := c.(*systems.Fencepost)
	switch {
	case contender == oursHTTP || contender == baselineHTTP:
		return systems.PlainHTTP{Fencepost: fencepost}
	case isFencepost && strings.HasPrefix(s.callers, light):
		return systems.LightHTTP{Fencepost: fencepost}
	}
	return c
}

func goRunner(service load.Service) runner {
	return func(ctx context.Context, turn load.Turn) (load.Result, error) { return load.Run(ctx, service, turn) }
}

func clusterOf(contender string) string {
	switch contender {
	case oursHTTP:
		return ours
	case baselineHTTP:
		return baseline
	case kazoo, curator:
		return zooKeeper
	case etcd3:
		return etcd
	}
	return contender
}

func (b *testbed) cluster(ctx context.Context, name string, distance systems.Distance) (cluster, error) {
	if err := b.setDistance(distance); err != nil {
		return nil, err
	}
	key := fmt.Sprint(name, " ", distance.RoundTrip)
	if distance.Packets {
		key += " packets"
	}
	if c, ok := b.clusters[key]; ok {
		return c, nil
	}
	fmt.Fprintf(os.Stderr, "starting %s, which then warms up for %s\n", name, b.warmUpTime(name))
	c, err := b.startCluster(ctx, name, b.path(key), distance)
	if err != nil {
		return nil, err
	}
	b.clusters[key] = c
	b.versions[name], err = c.Version(ctx)
	if err != nil {
		return nil, err
	}
	if distance.Packets {
		// This opens the connections between the nodes, and their congestion windows.
		_, err := load.Run(ctx, c, loadedTurn(400, 0, b.warmUpTime(name)))
		return c, err
	}
	return c, warmUp(ctx, goRunner(c), b.warmUpTime(name), load.AcquireRelease, load.Write, load.Read)
}

// setDistance stops the clusters of another distance. Even idle, they would take processor time from later rows.
func (b *testbed) setDistance(distance systems.Distance) error {
	if distance == b.distance {
		return nil
	}
	b.distance = distance
	return b.close()
}

func (b *testbed) startCluster(ctx context.Context, name, dir string, distance systems.Distance) (cluster, error) {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	switch name {
	case zooKeeper:
		return b.startPeer(ctx, new(systems.ZooKeeper), name, dir, distance)
	case etcd:
		p, err := newEtcd()
		if err != nil {
			return nil, err
		}
		return b.startPeer(ctx, p, name, dir, distance)
	}
	secure := name == oursTLS || name == baselineTLS
	config := nodes.Config{Program: b.options.program, Dir: dir, TLS: secure, Permissions: secure}
	if isBaseline(name) {
		config.Program = b.options.baseline
	}
	if b.options.smoke || distance.RoundTrip > 0 {
		config.Flags = nodes.StableFlags()
	}
	c := new(systems.Fencepost)
	b.started = append(b.started, c)
	c.SetDistance(distance)
	return c, c.Start(ctx, config)
}

// A peer is a cluster of ZooKeeper or etcd.
type peer interface {
	cluster
	io.Closer
	SetDistance(systems.Distance)
	Start(ctx context.Context, dir string, command []string) error
}

func (b *testbed) startPeer(ctx context.Context, p peer, name, dir string, distance systems.Distance) (cluster, error) {
	command, err := b.installer.command(ctx, name)
	if err != nil {
		return nil, err
	}
	b.started = append(b.started, p)
	p.SetDistance(distance)
	return p, p.Start(ctx, dir, command)
}

func (b *testbed) program(ctx context.Context, language, contender string) (*systems.Program, error) {
	name := language + " " + contender
	if program, ok := b.programs[name]; ok {
		return program, nil
	}
	command, err := b.installer.command(ctx, language)
	if err != nil {
		return nil, err
	}
	c, err := b.cluster(ctx, clusterOf(contender), systems.Distance{})
	if err != nil {
		return nil, err
	}
	env, err := c.ProgramEnv(ctx)
	if err != nil {
		return nil, err
	}
	program, err := systems.StartProgram(command, env, b.path(name)+".log")
	if err != nil {
		return nil, err
	}
	b.started = append(b.started, program)
	b.programs[name] = program
	return program, warmUpProgram(ctx, program.Run, b.warmUpTime(language))
}

// warmUpTime is long for a JVM and for Node.js, which are slow until they have compiled their hot code.
func (b *testbed) warmUpTime(clusterOrLanguage string) time.Duration {
	switch clusterOrLanguage {
	case zooKeeper, java, typeScript:
		return b.options.warmUp
	case python:
		return b.options.warmUp / 10
	}
	return b.options.warmUp / 20
}

// warmUp loads a contender before it is measured.
func warmUp(ctx context.Context, run runner, total time.Duration, works ...load.Work) error {
	duration := total / time.Duration(len(works))
	if duration == 0 {
		return nil
	}
	for _, work := range works {
		if _, err := run(ctx, load.Turn{Work: work, Callers: 64, Clients: 64, Duration: duration}); err != nil {
			return fmt.Errorf("warming up: %w", err)
		}
	}
	return nil
}

// warmUpProgram also runs a single caller. Many leave a JVM's compiler threads so little processor
// time that they would still be at work during the first rounds.
func warmUpProgram(ctx context.Context, run runner, total time.Duration) error {
	half := total / 2
	if half == 0 {
		return nil
	}
	if err := warmUp(ctx, run, half, load.AcquireRelease); err != nil {
		return err
	}
	if _, err := run(ctx, load.Turn{Work: load.AcquireRelease, Callers: 1, Clients: 1, Duration: half}); err != nil {
		return fmt.Errorf("warming up: %w", err)
	}
	return nil
}

func (b *testbed) path(name string) string {
	return filepath.Join(b.dir, strings.ReplaceAll(name, " ", "-"))
}

// close ends the programs before the clusters that they use.
func (b *testbed) close() error {
	var err error
	for _, started := range slices.Backward(b.started) {
		err = errors.Join(err, started.Close())
	}
	b.started = nil
	clear(b.clusters)
	clear(b.programs)
	return err
}
