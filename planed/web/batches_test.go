package web

import (
	"net/http"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// rollout submits the batch release-42 to all machines. The first two succeed, the third fails, and the fourth runs.
func (s *site) rollout(names ...string) {
	s.t.Helper()
	ctx, now := s.t.Context(), s.clock.Now()
	sortKeys, err := s.store.FindMachines(ctx, store.Selection{}, wire.MachineSortKey{}, 100)
	must(s.t, err)
	ids := map[string]string{}

	batch := &wire.BatchSubmission{BatchID: "release-42", Size: len(sortKeys), Pacing: wire.Pacing{Canary: 2, Parallel: 1, MaxFailed: 3}}
	for _, m := range sortKeys {
		ids[m.Name] = m.ID
		batch.Orders = append(batch.Orders, wire.OrderSubmission{
			MachineID:   m.ID,
			ID:          batch.BatchID,
			ExpiresAt:   wire.Time{Time: now.Add(time.Hour)},
			SealedOrder: []byte("text"),
		})
	}

	_, err = s.store.SubmitBatch(ctx, batch, s.by["dana"], now)
	must(s.t, err)
	for i, report := range []wire.OrderReport{
		{State: wire.OrderDone, ExitCode: new(0)},
		{State: wire.OrderDone, ExitCode: new(0)},
		{State: wire.OrderDone, ExitCode: new(wire.ExitCutOff), Code: wire.OrderUndone, Phase: wire.PhaseScript},
		{State: wire.OrderRunning, Phase: wire.PhaseSoak},
	} {
		from := store.MachineRequest{Machine: ids[names[i]], Presented: machine.Bearer(secret.FromString(names[i]).Digest()), At: now}
		_, err = s.store.ClaimOrder(ctx, from, order.Claim{MachineIdle: true})
		must(s.t, err)
		_, err = s.store.ApplyOrderReport(ctx, from, batch.BatchID, &report)
		must(s.t, err)
	}
}

func TestPagesShowProgressOfBatch(t *testing.T) {
	s := newSite(t)
	s.smallFleet()
	s.rollout("web-1", "web-2", "kiosk-1", "kiosk-3")
	b := s.signedIn("dana")
	const progress = "2 succeeded, 1 failed , 1 running, 3 waiting" // the end of a tag leaves a space
	b.do("GET", "/batches", nil).shows(t, http.StatusOK, "and 4 more active "+progress)
	b.do("GET", "/batches/dana/release-42", nil).shows(t, http.StatusOK, progress, "2 canaries, 1 at a time, stops after 3 failures",
		"kiosk-1 done exit code 143 in the script phase, undone",
		"kiosk-3 running (soak)", "kiosk-2 waiting (absent", "db-1 waiting (disk_floor", "laptop waiting (batch_parallel)")
	b.do("GET", "/batches/dana/other", nil).shows(t, http.StatusNotFound, "no such batch")
	b.do("GET", "/batches/dana/%3Cb%3E", nil).shows(t, http.StatusBadRequest, "valid batch")
}

const unnamedRun = "o_trqr5xt6krijiw3o"

// runUnnamed submits a run with a generated ID. It also puts long names into the audit log.
func (s *site) runUnnamed() {
	s.t.Helper()
	s.addMember("nightly-deployment-of-the-north-region")
	now := s.clock.Now()
	id := s.admit("kiosk-at-the-north-entrance-of-the-main-station", "prod")
	batch := &wire.BatchSubmission{BatchID: unnamedRun, Size: 1, About: &wire.BatchAbout{Kind: wire.KindRun},
		Orders: []wire.OrderSubmission{{MachineID: id, ID: unnamedRun, ExpiresAt: wire.Time{Time: now.Add(time.Hour)}, SealedOrder: []byte("text")}}}
	_, err := s.store.SubmitBatch(s.t.Context(), batch, s.by["dana"], now)
	must(s.t, err)
}

func TestRunIsTitledWithItsID(t *testing.T) {
	s := newSite(t)
	s.runUnnamed()
	b := s.signedIn("dana")
	b.do("GET", "/batches", nil).shows(t, http.StatusOK, "run "+unnamedRun)
	b.do("GET", "/orders", nil).shows(t, http.StatusOK, "run "+unnamedRun)
}

func TestMemberDoesNotSeeBatchOfOthers(t *testing.T) { // R39
	s := newSite(t)
	s.smallFleet()
	s.rollout("web-1", "web-2", "kiosk-1", "kiosk-3")
	s.addMember("eve")
	b := s.signedIn("eve")
	b.do("GET", "/batches", nil).shows(t, http.StatusOK, "There are no batches.")
	b.do("GET", "/batches/dana/release-42", nil).shows(t, http.StatusNotFound, "no such batch")
}

func TestOverviewNamesMachinesWithStuckOrders(t *testing.T) {
	s := newSite(t)
	full := s.running("db-1", "prod", wire.Blocker{Code: "disk_floor", Severity: wire.SeverityBlock})
	now := s.clock.Now()

	_, _, err := s.store.SubmitOrder(t.Context(), &wire.OrderSubmission{
		MachineID:   full,
		ID:          "a",
		ExpiresAt:   wire.Time{Time: now.Add(time.Hour)},
		SealedOrder: []byte("text"),
	},
		s.by["dana"], now.Add(-wire.OrderStuckAfter))

	must(t, err)
	s.signedIn("dana").do("GET", "/", nil).shows(t, http.StatusOK, "Stuck orders db-1")
}

func (s *site) signedIn(person string) *browser {
	b := s.browser()
	b.signIn(person)
	return b
}
