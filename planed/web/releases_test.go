package web

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// shops adds kiosks from kiosk-001 on, and publishes till=v4 for them. The first two are absent, the next four fail, and the
// check of the seventh fails afterwards. It returns their IDs by name.
func (s *site) shops(n int) map[string]string {
	s.t.Helper()
	ids := map[string]string{}
	ctx := s.t.Context()
	mark := wire.ReleaseMark{Name: "till", Version: "v4", Number: 4}
	batch := &wire.BatchSubmission{BatchID: "o_4tfq4kpcgjm4eo55", Size: n, About: &wire.BatchAbout{Kind: wire.KindRelease, LabelSelector: "role=kiosk", Release: &mark}}

	name := func(i int) string { return fmt.Sprintf("kiosk-%03d", i+1) }
	for i := range n {
		if i == 2 {
			s.clock.Advance(25 * time.Minute)
		}
		id := s.running(name(i), []string{"north", "south", "west"}[i%3])
		ids[name(i)] = id
		batch.Orders = append(batch.Orders, wire.OrderSubmission{
			MachineID:   id,
			ID:          batch.BatchID,
			ExpiresAt:   wire.Time{Time: s.clock.Now().Add(time.Hour)},
			SealedOrder: []byte("text"),
		})
	}

	now := s.clock.Now()
	_, err := s.store.SubmitBatch(ctx, batch, s.by["dana"], now)
	must(s.t, err)

	for i := 2; i < n; i++ {
		report := wire.OrderReport{State: wire.OrderDone, ExitCode: new(0), Releases: []wire.MachineRelease{{ReleaseMark: mark}}}
		if i < 6 {
			report = wire.OrderReport{State: wire.OrderDone, ExitCode: new(1), Code: wire.OrderUndone, Phase: wire.PhaseVerify}
		}
		from := store.MachineRequest{Machine: batch.Orders[i].MachineID, Presented: machine.Bearer(secret.FromString(name(i)).Digest()), At: now}
		_, err = s.store.ClaimOrder(ctx, from, order.Claim{MachineIdle: true})
		must(s.t, err)
		_, err = s.store.ApplyOrderReport(ctx, from, batch.BatchID, &report)
		must(s.t, err)
	}

	warning := wire.Blocker{Code: wire.CodeHealthFailing, Severity: wire.SeverityWarn, Detail: "the health check release/till=v4 fails"}
	body := &wire.CheckBody{
		Readiness: &wire.CheckReadiness{Blockers: []wire.Blocker{warning}},
		Releases:  []wire.MachineRelease{{ReleaseMark: mark, Unhealthy: true}},
	}

	_, err = s.store.CheckIn(ctx, store.CheckIn{Machine: batch.Orders[6].MachineID, DecodeBody: func() (*wire.CheckBody, error) { return body, nil },
		Presented:  machine.Bearer(secret.FromString(name(6)).Digest()),
		Header:     wire.CheckInHeader{AgentRunID: "i", Seq: 2},
		BodyDigest: [16]byte{2},
		At:         now})

	must(s.t, err)
	return ids
}

func TestPagesShowRelease(t *testing.T) {
	s := newSite(t)
	s.shops(9)
	s.running("kiosk-100", "")
	_, err := s.store.EditMachine(t.Context(), s.running("db-1", ""), store.MachineChange{By: s.by["dana"], At: s.clock.Now(),
		Label: &store.LabelChange{Set: map[string]string{naming.SilenceLabel: "1h"}}})
	must(t, err)

	b := s.signedIn("dana")
	b.do("GET", "/releases", nil).shows(t, http.StatusOK, "till for role=kiosk The last good version is v4",
		"4 failed kiosk-003 no version; v4: exit code 1 in the verify phase, undone",
		"1 unhealthy kiosk-007 v4 3 behind (2 absent) kiosk-001 no version, absent; v4: waiting",
		"kiosk-100 no version; no order 2 current", "by the labels stored at the plane")

	b.do("GET", "/batches", nil).shows(t, http.StatusOK, "release till=v4 role=kiosk active")
	b.do("GET", "/machines", nil).shows(t, http.StatusOK, "unhealthy release/till=v4 fails 0s ago till=v4")
	b.do("GET", "/machines?name=kiosk-003,kiosk-008", nil).shows(t, http.StatusOK, "kiosk-003 present running failed release till failed",
		"kiosk-008 present running ready")
	overview := b.do("GET", "/", nil)
	overview.shows(t, http.StatusOK, "Failed orders 4 release till=v4 on kiosk-004, kiosk-005, kiosk-006 and 1 more exit code 1 in the verify phase, undone")
	overview.shows(t, http.StatusOK, "Failed to install till 4 kiosk-003 failed", "Behind on till, with no order 1 kiosk-100 behind",
		"Others 2 db-1 ready kiosk-100 behind", "Only fleet on a member's workstation checks the team")
	if strings.Contains(overview.body, naming.SilenceLabel) {
		t.Error("the overview groups by the allowed silence")
	}
}

func TestPageOmitsReplacedMachine(t *testing.T) {
	s := newSite(t)
	s.shops(9)
	old := s.running("kiosk-100", "")
	b := s.signedIn("dana")
	b.do("GET", "/releases", nil).shows(t, http.StatusOK, "kiosk-100")
	_, err := s.store.EditMachine(t.Context(), old, store.MachineChange{By: s.by["dana"], At: s.clock.Now(),
		Label: &store.LabelChange{Set: map[string]string{naming.ReplacedByLabel: "kiosk-001"}}})
	must(t, err)
	if page := b.do("GET", "/releases", nil); !strings.Contains(page.body, "kiosk-001") || strings.Contains(page.body, "kiosk-100") {
		t.Errorf("want the page without kiosk-100, got\n%s", page.body)
	}
}

func TestPageCountsBadVersionAsFailed(t *testing.T) {
	s := newSite(t)
	ctx := t.Context()
	names := []string{"kept", "undone", "spared"}

	ids := map[string]string{}
	for _, name := range names {
		ids[name] = s.running(name, "")
	}

	publish := func(number int64, pacing wire.Pacing) wire.ReleaseMark {
		mark := wire.ReleaseMark{Name: "till", Version: fmt.Sprint("v", number), Number: number}
		batch := &wire.BatchSubmission{
			BatchID: mark.Version,
			Size:    len(names),
			Pacing:  pacing,
			About:   &wire.BatchAbout{Kind: wire.KindRelease, All: true, Release: &mark},
		}

		for _, name := range names {
			batch.Orders = append(batch.Orders, wire.OrderSubmission{
				MachineID:   ids[name],
				ID:          batch.BatchID,
				ExpiresAt:   wire.Time{Time: s.clock.Now().Add(time.Hour)},
				SealedOrder: []byte("text"),
			})
		}

		_, err := s.store.SubmitBatch(ctx, batch, s.by["dana"], s.clock.Now())
		must(t, err)
		return mark
	}

	run := func(name string, mark wire.ReleaseMark, report wire.OrderReport) {
		from := store.MachineRequest{Machine: ids[name], Presented: machine.Bearer(secret.FromString(name).Digest()), At: s.clock.Now()}
		_, err := s.store.ClaimOrder(ctx, from, order.Claim{MachineIdle: true})
		must(t, err)
		_, err = s.store.ApplyOrderReport(ctx, from, mark.Version, &report)
		must(t, err)
	}

	install := func(name string, mark wire.ReleaseMark) {
		run(name, mark, wire.OrderReport{State: wire.OrderDone, ExitCode: new(0), Releases: []wire.MachineRelease{{ReleaseMark: mark}}})
	}

	v2 := publish(2, wire.Pacing{})
	for _, name := range names {
		install(name, v2)
	}
	b := s.signedIn("dana")

	v3 := publish(3, wire.Pacing{Canary: 2})
	install("kept", v3)
	b.do("GET", "/releases", nil).shows(t, http.StatusOK, "The last good version is v2", "2 behind", "1 current kept v3")
	run("undone", v3, wire.OrderReport{State: wire.OrderDone, ExitCode: new(1), Code: wire.OrderUndone, Phase: wire.PhaseVerify})
	b.do("GET", "/releases", nil).shows(t, http.StatusOK, "The last good version is v2", "1 failed kept v3; not good", "2 current spared v2 undone v2")
}

func TestPagesFitWithManyMachinesInChromium(t *testing.T) {
	tier.Slow(t)
	if ranInOwnNetwork(t) {
		return
	}

	s := newSite(t)
	b := s.chromium()
	s.shops(200)
	b.reach("sign-in", "Sign in as dana", chromedp.Navigate(s.srv.URL+"/web/sign-in?link="+s.link("dana").Reveal()))
	b.reach("many-overview", "release till=v4 on", click("button.main"))
	b.reach("many-releases", "193 current", click(`nav a[href="/releases"]`))
	b.reach("many-machines", "release/till=v4 fails", click(`nav a[href="/machines"]`))
	b.reach("failed-release", "release till failed", chromedp.Navigate(s.srv.URL+"/machines?name=kiosk-003"))
	if green, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool](`!!document.querySelector("tbody .is-ready")`)); err != nil || green {
		t.Errorf("a machine whose release failed is shown as ready (%v)", err)
	}
	b.reach("failed-machine", "release till failed", click("tbody a"))
	b.reach("failed-releases", "kiosk-006", chromedp.Navigate(s.srv.URL+"/machines?state="+stateReleaseFailed))
	b.reach("many-batches", "role=kiosk", click(`nav a[href="/batches"]`))
	b.reach("many-batch", "194 succeeded", click("tbody a"))
}

func TestPageShowsEachRing(t *testing.T) {
	s := newSite(t)
	s.shops(9)
	ids := map[string]string{"pilot": s.running("pilot", ""), "kiosk-100": s.running("kiosk-100", "")}

	ring := &wire.ReleaseRing{OthersKeepEarlier: true, Scopes: []wire.ReleaseScope{{Names: []string{"pilot"}}}}
	for number := int64(5); number <= 10; number++ {
		mark := wire.ReleaseMark{Name: "till", Version: fmt.Sprint("v", number), Number: number}
		for name, id := range ids {
			now := s.clock.Now()
			batch := &wire.BatchSubmission{BatchID: mark.Version, Size: len(ids), About: &wire.BatchAbout{Kind: wire.KindRelease, Release: &mark, Ring: ring},
				Orders: []wire.OrderSubmission{{MachineID: id, ID: mark.Version, ExpiresAt: wire.Time{Time: now.Add(time.Hour)}, SealedOrder: []byte("text")}}}
			_, err := s.store.SubmitBatch(t.Context(), batch, s.by["dana"], now)
			must(t, err)
			from := store.MachineRequest{Machine: id, Presented: machine.Bearer(secret.FromString(name).Digest()), At: now}
			_, err = s.store.ClaimOrder(t.Context(), from, order.Claim{MachineIdle: true})
			must(t, err)
			_, err = s.store.ApplyOrderReport(t.Context(), from, batch.BatchID, &wire.OrderReport{
				State:    wire.OrderDone,
				ExitCode: new(0),
				Releases: []wire.MachineRelease{{ReleaseMark: mark}},
			})

			must(t, err)
		}
	}

	s.signedIn("dana").do("GET", "/releases", nil).shows(t, http.StatusOK, "v10 for pilot (1) v4 for role=kiosk (10)", "1 ahead kiosk-100 v10", "3 current")
}

func TestFailedReleaseSurvivesRename(t *testing.T) {
	s := newSite(t)
	s.shops(9)
	ctx, now := t.Context(), s.clock.Now()
	ids := []string{s.running("kiosk-100", ""), s.running("kiosk-101", "")}

	mark := wire.ReleaseMark{Name: "till", Version: "v5", Number: 5}
	ring := &wire.ReleaseRing{OthersKeepEarlier: true, Scopes: []wire.ReleaseScope{{Names: []string{"kiosk-10*"}}}}
	batch := &wire.BatchSubmission{BatchID: "v5", Size: 2, Pacing: wire.Pacing{Canary: 2},
		About: &wire.BatchAbout{Kind: wire.KindRelease, Release: &mark, Ring: ring}}
	for _, id := range ids {
		batch.Orders = append(batch.Orders, wire.OrderSubmission{MachineID: id, ID: "v5", ExpiresAt: wire.Time{Time: now.Add(time.Hour)},
			SealedOrder: []byte("text")})
	}
	_, err := s.store.SubmitBatch(ctx, batch, s.by["dana"], now)
	must(t, err)

	for i, report := range []wire.OrderReport{
		{State: wire.OrderDone, ExitCode: new(0), Releases: []wire.MachineRelease{{ReleaseMark: mark}}},
		{State: wire.OrderDone, ExitCode: new(1)},
	} {
		from := store.MachineRequest{Machine: ids[i], Presented: machine.Bearer(secret.FromString(fmt.Sprint("kiosk-10", i)).Digest()), At: now}
		_, err = s.store.ClaimOrder(ctx, from, order.Claim{MachineIdle: true})
		must(t, err)
		_, err = s.store.ApplyOrderReport(ctx, from, "v5", &report)
		must(t, err)
	}

	_, err = s.store.EditMachine(ctx, ids[0], store.MachineChange{By: s.by["dana"], At: now, NewName: new("station")})
	must(t, err)
	b := s.signedIn("dana")
	b.do("GET", "/machines?name=station", nil).shows(t, http.StatusOK, "station present running failed release till failed")
	if page := b.do("GET", "/releases", nil).body; strings.Contains(page, "ahead") {
		t.Errorf("the renamed machine is ahead: %s", page)
	}

	failed := b.do("GET", "/machines?state="+stateReleaseFailed, nil)
	failed.shows(t, http.StatusOK, "kiosk-003 present", "station present")
	if strings.Contains(failed.body, "kiosk-008") {
		t.Error("the filter for failed releases lists a current machine")
	}
}

func TestPageGroupsFrozenMachines(t *testing.T) {
	s := newSite(t)
	ids := s.shops(10)
	ids["kiosk-100"] = s.running("kiosk-100", "")

	for name, release := range map[string]string{
		"kiosk-007": "till", // a failing health check still shows
		"kiosk-008": "till",
		"kiosk-009": releasestate.FreezeAll,
		"kiosk-010": "other",
		"kiosk-100": "till", // it has no version to keep
	} {
		_, err := s.store.EditMachine(t.Context(), ids[name], store.MachineChange{By: s.by["dana"], At: s.clock.Now(),
			Label: &store.LabelChange{Set: map[string]string{releasestate.FreezeLabel: release}}})
		must(t, err)
	}

	s.signedIn("dana").do("GET", "/releases", nil).shows(t, http.StatusOK, "1 unhealthy kiosk-007 v4",
		"kiosk-100 no version; no order 2 frozen kiosk-008 v4 kiosk-009 v4 1 current kiosk-010 v4")
}
