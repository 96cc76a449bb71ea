package index

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

var now = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

// seldom returns one of the given values in one of six calls on average, and otherwise the zero value.
func seldom[T any](r *rand.Rand, from ...T) (v T) {
	if r.IntN(6) == 0 {
		return pick(r, from...)
	}
	return v
}

func randomRow(r *rand.Rand, id string) *machine.Row {
	row := &machine.Row{
		ID:             id,
		Name:           pick(r, "", "web", fmt.Sprint("web", r.IntN(900)), fmt.Sprint("m", r.IntN(900)), fmt.Sprint("web-with-a-long-name", r.IntN(900))),
		Owner:          pick(r, "dana", "mo"),
		Labels:         map[string]string{pick(r, "env", "tier"): pick(r, "", "prod"), "rack": fmt.Sprint(r.IntN(3000))},
		LastCheckIn:    pick(r, time.Time{}, now.Add(time.Duration(r.IntN(30)-20)*30*time.Second)),
		CloneSuspected: seldom(r, true),
		Deleted:        seldom(r, &machine.Deletion{}),
	}

	row.Reported = machine.Reported{SaidLifecycle: pick(r, "", wire.ReportedRunning, wire.ReportedStopping), ProbedAt: pick(r, time.Time{}, now),
		Blockers: seldom(r, []wire.Blocker{{Code: "disk"}}, []wire.Blocker{{Code: "disk", Severity: wire.SeverityBlock}, {Code: "disk"}})}
	row.Reported.Version = pick(r, "", "1", "2")
	return row
}

func randomSelection(r *rand.Rand) store.Selection {
	labels, _ := wire.ParseSelector(pick(r, "", "", "", "env=", "env!=prod", "env=prod,rack!=7", "rack=7", "no=such", "no!=such"))
	return store.Selection{Name: seldom(r, "web", "web1", "x"), NameOrIDPrefix: seldom(r, "m", "m_a", "m1", "web1"), NamePrefix: seldom(r, "m", "web"),
		Owner: seldom(r, "mo"), Labels: labels, Blocker: seldom(r, "disk"), AgentVersion: seldom(r, "2"), Presence: seldom(r, presences[:]...),
		Lifecycle: seldom(r, wire.LifecycleUnknown, wire.LifecycleStopped), Readiness: seldom(r, wire.Blocked, wire.Ready),
		AcceptsWork: seldom(r, new(true), new(false)), CloneSuspected: seldom(r, true), Now: now}
}

func TestIndexAgreesWithRows(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var x Index
	rows := make([]*machine.Row, 2*blocksPerLock*maxBlockEntries)

	x.BulkLoad(func() {
		for slot := range rows {
			rows[slot] = randomRow(r, wire.NewMachineID())
			x.Put(rows[slot], uint32(slot))
		}
	})

	for range 100 {
		for range 50 {
			slot := r.IntN(len(rows))
			if rows[slot].CloneSuspected = !rows[slot].CloneSuspected; r.IntN(4) > 0 {
				rows[slot] = randomRow(r, rows[slot].ID)
			}
			x.Put(rows[slot], uint32(slot))
		}

		q := Query{Selection: randomSelection(r), LastCheckInMicros: func(slot uint32) int64 { return max(0, rows[slot].LastCheckIn.UnixMicro()) },
			PlaneEpoch: machine.Epoch{StoreOpenedAt: now.Add(-pick(r, time.Minute, time.Hour)), DowntimeStartedAt: pick(r, time.Time{}, now.Add(-5*time.Minute), now.Add(time.Hour))}}
		var want []wire.MachineSortKey
		var counts store.Counts

		blocked := 0
		for _, row := range rows {
			if q.Matches(row, q.PlaneEpoch) {
				want = append(want, wire.MachineSortKey{Name: row.Name, ID: row.ID})
				counts.Add(row.Traits().State(row.View(q.Policy, q.PlaneEpoch, now).Presence), 1)
				blocked += min(1, len(row.Reported.Blockers))
			}
		}

		slices.SortFunc(want, wire.MachineSortKey.Compare)
		got, _ := x.Find(t.Context(), q, wire.MachineSortKey{}, 1+r.IntN(200))
		if len(got) > 0 {
			rest, _ := x.Find(t.Context(), q, got[len(got)-1], len(rows))
			got = append(got, rest...)
		}

		if !slices.Equal(got, want) {
			t.Fatalf("%+v: found %d machines, want %d", q, len(got), len(want))
		}
		if c, _ := x.MachineStats(t.Context(), q, "rack"); c.Counts != counts || c.MachinesByBlocker["disk"] != blocked || len(c.ByLabelValue) > store.MaxGroups {
			t.Fatalf("%+v: counted %+v and %v in %d groups, want %+v and %d", q, c.Counts, c.MachinesByBlocker, len(c.ByLabelValue), counts, blocked)
		}
	}

	for slot, row := range rows {
		row.Deleted = &machine.Deletion{}
		x.Put(row, uint32(slot))
	}

	if len(x.blocks) > 0 || len(x.terms.termByPair) > 0 {
		t.Errorf("an empty index keeps %d blocks and the terms %v", len(x.blocks), x.terms.termByPair)
	}
}

func TestSearchFindsUnchangedMachinesWhileOthersChange(t *testing.T) {
	const stable = 2 * blocksPerLock * maxBlockEntries
	r := rand.New(rand.NewPCG(3, 4))
	var x Index
	for slot := range uint32(stable) {
		x.Put(&machine.Row{ID: wire.NewMachineID(), Name: fmt.Sprint("web", slot), Owner: "ola"}, slot)
	}

	var writer sync.WaitGroup
	defer writer.Wait()

	writer.Go(func() {
		for slot := range uint32(stable) {
			x.Put(randomRow(r, wire.NewMachineID()), stable+slot)
		}
	})

	q := Query{Owner: "ola", LastCheckInMicros: func(uint32) int64 { return 0 }}
	for range 50 {
		if c, err := x.MachineStats(t.Context(), q, ""); err != nil || c.All != stable {
			t.Fatalf(`Census(q, ""): got All %v, error %v; want All = %v and no error`, c.All, err, stable)
		}
	}
}

func BenchmarkMillion(b *testing.B) {
	const n = 1_000_000
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}

	var x Index
	checkIns := slices.Repeat([]int64{now.UnixMicro()}, n)
	before := heap()
	for slot, i := range rand.Perm(n) {
		x.Put(&machine.Row{ID: wire.NewMachineID(), Name: fmt.Sprintf("node-%07d", i),
			Labels: map[string]string{"env": "prod", "rack": fmt.Sprint(i % 10_000), "lot": fmt.Sprint(i % 100)}}, uint32(slot))
	}

	size := heap() - before
	q := Query{Now: now, LastCheckInMicros: func(slot uint32) int64 { return checkIns[slot] }}
	for name, run := range map[string]func(){
		"census": func() { x.MachineStats(b.Context(), q, "") },
		"groups": func() { x.MachineStats(b.Context(), q, "lot") },
		"labels": func() { x.CompleteLabels("rack=", wire.MaxPageSize) },
		"names":  func() { x.Find(b.Context(), q, wire.MachineSortKey{Name: "node-05"}, wire.MaxPageSize) },
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				run()
			}
			b.ReportMetric(size/n, "bytes/machine")
		})
	}
}
