package attention_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/attention"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/bolt"
	"fleet.example/fleet/planed/store/storetest"
)

func TestOnlyUnexcusedMachinesNeedAttention(t *testing.T) {
	s, err := bolt.Open(filepath.Join(t.TempDir(), "plane.db"), bolt.Options{Create: true})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	ctx, began := t.Context(), time.Now()
	now := began.Add(2 * time.Hour)
	warned := func(code string) wire.CheckBody {
		body := storetest.Running(code)
		body.Readiness.Blockers[0].Severity = wire.SeverityWarn
		return body
	}

	for _, m := range []struct {
		name, silence string
		body          wire.CheckBody
		at            time.Time
	}{
		{"asleep", "3d", storetest.Running(), began},
		{"asleep-for-good", "forever", storetest.Running(), began},
		{"overslept", "1h", storetest.Running(), began},
		{"silent", "", storetest.Running(), began},
		{"rebooted", "", storetest.Stopping(wire.ReasonSignal), began},
		{"updated", "", storetest.Stopping(wire.ReasonUpdate), began},
		{"rebooting", "", storetest.Stopping(wire.ReasonSignal), now},
		{"off-for-the-night", "3d", storetest.Stopping(wire.ReasonSignal), began},
		{"stopped", "", storetest.Stopping(wire.ReasonPerson), began},
		{"uninstalled", "", storetest.Stopping(wire.ReasonUninstall), began},
		{"fell-back", "", warned(wire.CodeVersionFailed), now},
		{"sick", "", warned(wire.CodeHealthFailing), now},
		{"walled", "", warned(wire.CodeDepotBlocked), now},
		{"skewed", "", warned("clock_skew"), now},
		{"full", "", storetest.Running("disk_floor"), now},
	} {
		key := secret.FromString(m.name).Digest()
		admission := machine.Admission{By: storetest.Owner, Name: m.name, Installation: secret.New("").Digest(), CredentialDigest: key}
		if m.silence != "" {
			admission.Labels = map[string]string{naming.SilenceLabel: m.silence}
		}

		admitted, err := s.Admit(ctx, admission, began)
		if err != nil {
			t.Fatal(err)
		}

		checkIn := machine.CheckIn{Presented: machine.Bearer(key), Header: wire.CheckInHeader{AgentRunID: "i", Seq: 1}, BodyDigest: [16]byte{1}, At: m.at}
		if _, err := s.CheckIn(ctx, store.CheckIn{
			Machine:    admitted.Row.ID,
			CheckIn:    checkIn,
			DecodeBody: func() (*wire.CheckBody, error) { return &m.body, nil },
		}); err != nil {
			t.Fatal(err)
		}
	}

	finder := attention.Finder{Orders: s, Policy: machine.Policy{ConfiguredInterval: 30 * time.Second}, By: storetest.Owner, Now: now}
	stats, err := s.MachineStats(ctx, store.Selection{Policy: finder.Policy, Now: now}, "")
	if err != nil {
		t.Fatal(err)
	}

	concerns, err := finder.MachineConcerns(ctx, s, stats, 1)
	var got []string
	for _, c := range concerns {
		got = append(got, fmt.Sprint(c.Kind, " ", c.Count, " ", c.FirstMachines[0].Name))
	}

	want := []string{"silent 2 overslept", "down 2 rebooted", "blocked 1 full", "version_failed 1 fell-back", "health_failing 1 sick", "depot_blocked 1 walled"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, want %q: %v", got, want, err)
	}
}

func TestDiskIsLowWhileAuditLogCanStillBeExported(t *testing.T) {
	const gib = 1 << 30
	if !attention.DiskIsLow(10*gib, 40*gib, 7*gib) || !attention.DiskIsLow(gib/2, 40*gib, 0) {
		t.Error("the warning comes too late")
	}
	if attention.DiskIsLow(10*gib, 1000*gib, gib) || attention.DiskIsLow(gib/2, gib, 0) {
		t.Error("a disk with enough room needs attention")
	}
}
