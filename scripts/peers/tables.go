package main

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"

	"fencepost/scripts/peers/load"
	"fencepost/scripts/peers/report"
)

// A section is a table, with the choice of its rows.
type section struct {
	shows func(scenario) bool
	table report.Table
}

// markdown returns the tables for which something was measured.
func markdown(o options, versions map[string]string, measurements []measurement, complete bool) string {
	if len(measurements) == 0 {
		return ""
	}
	parts := []string{introduction(o, versions, complete)}
	for _, s := range sections() {
		var rows []report.Row
		for _, m := range measurements {
			if s.shows(m.scenario) {
				rows = append(rows, report.Row{Callers: m.callers, Work: string(m.turn.Work), Runs: m.runs})
			}
		}
		if text := s.table.Markdown(rows, o.ranges); text != "" {
			parts = append(parts, text)
		}
	}
	return strings.Join(parts, "\n")
}

func introduction(o options, versions map[string]string, complete bool) string {
	text := "# fencepost beside its peers\n\n"
	if o.smoke {
		text += "**This was a smoke test with few callers. Its figures mean nothing.**\n\n"
	}
	if !complete {
		text += "**The benchmark stopped early, so rows or runs are missing.**\n\n"
	}
	rounds := defaultRounds
	if o.rounds > 0 {
		rounds = fmt.Sprint(o.rounds)
	}
	text += fmt.Sprintf("Cores: %d. Runs: %d. Rounds in each: %s. ", runtime.NumCPU(), o.runs, rounds)
	text += "Ratios are taken within a round. Each cell is the median of a run's rounds, and then of the runs.\n\n"
	for _, name := range slices.Sorted(maps.Keys(versions)) {
		text += fmt.Sprintf("- %s: %s\n", name, versions[name])
	}
	return text
}

func sections() []section {
	var all []section
	add := func(title string, shows func(scenario) bool, figures []report.Figure, subjects []string, peers ...string) {
		all = append(all, section{shows, report.Table{Title: title, Figures: figures, Subjects: subjects, Peers: peers}})
	}
	throughput := []report.Figure{report.PerSecond}
	latency := []report.Figure{report.MedianMillis, report.P99Millis}
	processor := []report.Figure{report.ServerMicros, report.ClientMicros}

	add("Operations a second", goAtFullSpeed, throughput, []string{ours}, zooKeeper, etcd, baseline)
	add("Latency in ms, median / 99th percentile", goAtLightLoad, latency, []string{ours}, zooKeeper, etcd, baseline)
	add("Median latency in ms, with distant nodes", distantAtLightLoad, []report.Figure{report.MedianMillis}, []string{ours}, zooKeeper, etcd, baseline)
	add("Processor time of an operation in µs, servers / clients", inLanguage(golang), processor, []string{ours}, zooKeeper, etcd, baseline)
	add("Operations a second, with TLS and permissions", goAtFullSpeed, throughput, []string{oursTLS}, ours, zooKeeper, baselineTLS)
	add("Latency in ms, with TLS and permissions", goAtLightLoad, latency, []string{oursTLS}, ours, zooKeeper, baselineTLS)
	add("Operations a second, without the stream", goAtFullSpeed, throughput, []string{oursHTTP}, ours, zooKeeper, baselineHTTP)
	add("The servers' processor time, in % of a core", holding, []report.Figure{report.ServerPercent}, []string{oursTLS}, etcd, baselineTLS)
	add("With mirrors: the servers' processor time for a write in µs / writes a second", doing(load.MirroredWrite),
		[]report.Figure{report.ServerMicros, report.PerSecond}, []string{ours}, etcd, baseline)
	add("Time until all mirrors have a write in ms, median / 99th percentile", doing(load.Delivery), latency, []string{ours}, etcd, baseline)
	for _, language := range []string{python, typeScript, java} {
		add("Locks a second in "+language, inLanguage(language), throughput, []string{ours, oursTLS}, kazoo, etcd3, curator, baseline)
	}
	return append(all, loadedSections()...)
}

func loadedSections() []section {
	var all []section
	add := func(title string, figure report.Figure, summary report.Summary, subjects []string, peers ...string) {
		table := report.Table{Title: "Distant nodes under load: " + title, Figures: []report.Figure{figure}, Summary: summary, Subjects: subjects, Peers: peers}
		all = append(all, section{distantUnderLoad, table})
	}
	each := []string{ours, etcd, baseline}
	add("median latency in round trips", report.RoundTrips, report.MedianAndRange, []string{ours}, etcd, baseline)
	add("99th percentile in ms", report.P99Millis, report.MedianAndRange, each)
	add("bytes that a follower receives ÷ bytes written", report.Amplification, report.MedianAndRange, each)
	add("packets lost, in %", report.LossPercent, report.MedianAndRange, each)
	add("failed writes, in all rounds together", report.Failures, report.Total, each)
	return all
}

func inLanguage(language string) func(scenario) bool {
	return func(s scenario) bool {
		return s.language == language && !distant(s) && !holding(s) && !s.turn.Mirrored()
	}
}

func doing(work load.Work) func(scenario) bool {
	return func(s scenario) bool { return s.turn.Work == work }
}

func holding(s scenario) bool { return s.turn.Work == load.Hold }

func distant(s scenario) bool { return s.turn.RoundTrip > 0 }

func distantUnderLoad(s scenario) bool { return s.turn.OpenLoop() }

func distantAtLightLoad(s scenario) bool { return distant(s) && !distantUnderLoad(s) }

func goAtFullSpeed(s scenario) bool { return inLanguage(golang)(s) && s.turn.Arrivals == 0 }

// goAtLightLoad leaves out many callers at full speed, whose latency is mostly their own queue.
func goAtLightLoad(s scenario) bool {
	return inLanguage(golang)(s) && s.turn.Work == load.Write && (s.turn.Arrivals > 0 || s.turn.Callers == 1)
}
