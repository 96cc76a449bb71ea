package api

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// machineStatsCollector is a Prometheus collector that counts machines by state.
type machineStatsCollector struct {
	store  store.Lists
	policy machine.Policy
	now    func() time.Time
}

// maxBlockerSeries limits the number of series in blockerDesc, because machines can report arbitrary codes.
const maxBlockerSeries = 50

var (
	presenceDesc = prometheus.NewDesc("fleet_machines_by_presence", "Machines, by presence.", []string{"presence"}, nil)
	stateDesc    = prometheus.NewDesc("fleet_machines_by_state",
		"Machines that are accepting, blocked, stopped, suspected to be clones, or silent (absent without having reported a stop). A machine can be in several states.",
		[]string{"state"}, nil)
	blockerDesc = prometheus.NewDesc("fleet_machines_by_blocker",
		"Machines that have a blocker of any severity, by blocker code. Only the most frequent codes are listed.", []string{"code"}, nil)
)

func (*machineStatsCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- presenceDesc
	ch <- stateDesc
	ch <- blockerDesc
}

func (c *machineStatsCollector) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()

	n, err := c.store.MachineStats(ctx, store.Selection{Policy: c.policy, Now: c.now()}, "")
	if err != nil {
		ch <- prometheus.NewInvalidMetric(presenceDesc, err)
		return
	}

	codes := slices.SortedFunc(maps.Keys(n.MachinesByBlocker), func(a, b string) int {
		return cmp.Or(n.MachinesByBlocker[b]-n.MachinesByBlocker[a], cmp.Compare(a, b))
	})
	for _, rare := range codes[min(len(codes), maxBlockerSeries):] {
		delete(n.MachinesByBlocker, rare)
	}

	for desc, counts := range map[*prometheus.Desc]map[string]int{
		presenceDesc: {wire.Present: n.Present, wire.Absent: n.Absent, wire.Never: n.NeverCheckedIn},
		stateDesc:    {"accepting": n.Accepting, "blocked": n.Blocked, "stopped": n.Stopped, "clone_suspected": n.SuspectedClones, "silent": n.Silent},
		blockerDesc:  n.MachinesByBlocker,
	} {
		for label, count := range counts {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(count), label)
		}
	}
}
