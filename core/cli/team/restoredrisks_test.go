package team

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/cli/people"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate/statetest"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestBackupWithoutMachinesIsRiskIfOthersCanRemove(t *testing.T) { // R54
	dana := teamdir.Person{Name: "dana", Admin: true, ReaderAgeKeys: []string{"laptop"}}
	for _, c := range []struct {
		name     string
		people   []teamdir.Person
		machines int
		isRisk   bool
	}{
		{"a sole administrator", []teamdir.Person{dana, {Name: "ira", ReaderAgeKeys: []string{"a", "b"}}}, 0, false},
		{"another administrator", []teamdir.Person{dana, {Name: "mo", Admin: true}}, 0, true},
		{"another workstation", []teamdir.Person{{Name: "dana", Admin: true, ReaderAgeKeys: []string{"laptop", "desktop"}}}, 0, true},
		{"a machine can tell", []teamdir.Person{dana, {Name: "mo", Admin: true}}, 1, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			plane := statetest.NewPlaneInTeam(t)
			plane.Team().People = c.people
			for _, isSetup := range []bool{true, false} {
				var said strings.Builder
				call := &command.Call{Stderr: command.NewText(&said), Getenv: func(string) string { return "" }}
				r := &serverReopening{call: factory.CallOf(call), plane: plane, loginOptions: &people.LoginOptions{TreatEmptyBackupAsRisk: isSetup},
					restoreInfo: team.RestoreInfo{RepairingMember: "dana"}, machineWitnesses: team.Witnesses{EverCheckedInCount: c.machines}}

				err := r.checkEmptyBackupRisk()
				if (err != nil) != (c.isRisk && isSetup) || (said.Len() > 0) != (c.isRisk && !isSetup) {
					t.Errorf("in fleet setup: %t; got the error %v and the warning %q", isSetup, err, &said)
				}
			}
		})
	}
}

// cancelOnWrite ends a wait as soon as it is announced.
type cancelOnWrite context.CancelFunc

func (cancel cancelOnWrite) Write(text []byte) (int, error) {
	cancel()
	return len(text), nil
}

func TestMachineOnServerIsLostOnlyAfterTheWait(t *testing.T) { // R54
	const silent, back = 600.0, 1.0 // seconds since the last check-in
	state := wire.RestoreState{Restored: true, RestoreAgeS: 60, BackupAt: wire.Time{Time: time.Now().Add(-silent * time.Second)}}
	box, kiosk := wire.Machine{ID: wire.NewMachineID(), Name: "box"}, wire.Machine{ID: wire.NewMachineID(), Name: "kiosk"}
	for _, c := range []struct {
		name          string
		ages          []float64 // of box, which is on the server, and kiosk
		wait          time.Duration
		onlyName      string // replaces the link to box
		lost, awaited string
		witnesses     int
	}{
		{name: "during the wait", ages: []float64{silent}, wait: time.Hour, awaited: "box", witnesses: 1},
		{name: "during the wait, with another back", ages: []float64{silent, back}, wait: time.Hour, awaited: "box", witnesses: 2},
		{name: "after the wait", ages: []float64{silent}, lost: "box"},
		{name: "named, during the wait", ages: []float64{silent}, onlyName: "box", wait: time.Hour, awaited: "box", witnesses: 1},
		{name: "named, after the wait", ages: []float64{silent}, onlyName: "box", lost: "box"},
		{name: "named by a former name", ages: []float64{silent}, onlyName: "former", awaited: "box", witnesses: 1},
		{name: "it survived", ages: []float64{back}, witnesses: 1},
		{name: "another is back", ages: []float64{silent, back}, lost: "box", witnesses: 1},
		{name: "another is silent", ages: []float64{silent, silent}, lost: "box", awaited: "kiosk", witnesses: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			machines := []wire.Machine{box, kiosk}[:len(c.ages)]
			reports := wire.Resolved{Schema: wire.SchemaResolved}
			for i, m := range machines {
				reports.Found = append(reports.Found, wire.ResolvedWord{Word: m.ID, Machine: m, Signers: &wire.MachineSigners{CheckInAgeS: &c.ages[i]}})
			}

			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			call := &command.Call{Stderr: command.NewText(cancelOnWrite(cancel)), Getenv: func(string) string { return "" }}
			r := &serverReopening{call: factory.CallOf(call), syncOpts: new(syncOptions), plane: statetest.NewPlaneInTeam(t, machines...),
				checkInDeadline: time.Now().Add(c.wait), loginOptions: &people.LoginOptions{MachinesOnServer: []string{box.ID}}}
			if c.onlyName != "" {
				r.loginOptions = &people.LoginOptions{MachineNameOnServer: c.onlyName}
			}
			r.plane.Team().Chain = nil // the test needs no signed member lists
			client := statetest.ClientWithHandler(t, func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(reports) })
			if err := r.awaitMachineReports(ctx, client, state); errors.Is(err, context.Canceled) != (c.wait > 0) {
				t.Fatalf("got %v, want a wait of %v", err, c.wait)
			}

			w := r.machineWitnesses
			if strings.Join(w.PresumedLost, " ") != c.lost || strings.Join(w.SilentSinceRestore, " ") != c.awaited || w.EverCheckedInCount != c.witnesses {
				t.Errorf("got %+v, want %+v", w, c)
			}

			if ids := r.loginOptions.MachinesOnServer; c.onlyName != "" && (len(ids) > 0) != (c.lost != "") {
				t.Errorf("the restore may replace %q, want %q", ids, c.lost)
			}

			var said strings.Builder
			call.Stderr = command.NewText(&said)
			r.warnOfLostMachines()
			if strings.Contains(said.String(), "box") != (c.lost != "") {
				t.Errorf("got the warning %q", &said)
			}
		})
	}
}

func TestMachineOnServerThatRefusesListIsNotUnreachable(t *testing.T) { // R54
	for code, want := range map[string]bool{"team_list_older": false, "team_list_foreign": false, "not_installed": true} {
		err := unreachableUnlessListRefused(fault.New(fault.Refused, code, "refused"))
		if got := fault.Of(err).ExitStatus == fault.Unreachable; got != want {
			t.Errorf("%s: got unreachable %t, want %t", code, got, want)
		}
	}
}

func TestWaitNamesFlagOnceOnlyParkedMachinesAreMissing(t *testing.T) { // R54
	spare := wire.Machine{ID: wire.NewMachineID(), Name: "spare", Labels: map[string]string{"fleet.silence": "forever"}}
	plane := statetest.NewPlaneInTeam(t, spare, wire.Machine{ID: wire.NewMachineID(), Name: "kiosk"})
	for missing, want := range map[string]bool{"spare": true, "kiosk spare": false} {
		var said strings.Builder
		call := &command.Call{Stderr: command.NewText(&said), Getenv: func(string) string { return "" }}
		r := &serverReopening{call: factory.CallOf(call), plane: plane, machineWitnesses: team.Witnesses{SilentSinceRestore: strings.Fields(missing)}}
		if r.explainWaitForParkedMachines() != want || strings.Contains(said.String(), "--accept-risk absent-machines") != want {
			t.Errorf("with %s missing, got %q", missing, &said)
		}
	}
}
