package install

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

var errReachedAdmit = errors.New("reached the admission")

// planeUntilAdmit knows one machine, and stops an install at its admission.
type planeUntilAdmit struct {
	Plane
	known string
}

func (p planeUntilAdmit) Machine(_ context.Context, id string) (wire.Machine, error) {
	if id != p.known {
		return wire.Machine{}, errors.New("no such machine")
	}
	return wire.Machine{ID: id}, nil
}

func (planeUntilAdmit) Admit(context.Context, wire.AdmitRequest) (wire.AdmitAnswer, error) {
	return wire.AdmitAnswer{}, errReachedAdmit
}

func TestOnlyNewMachineWaitsForTeamCheck(t *testing.T) { // R46
	op := machineOnLoopback(t)
	id := wire.NewMachineID()
	if err := os.WriteFile(filepath.Join(op.inst.Dirs.Data, "credential"), []byte(`{"machine":"`+id+`"}`), 0o600); err != nil {
		t.Fatal(err)
	}

	errStale := errors.New("stale checkout")
	for _, row := range []struct {
		name          string
		hasCredential bool
		known         string
		want          error
		wantChecks    int
	}{
		{"new machine", false, "", errStale, 1},
		{"deleted machine", true, "", errStale, 1},
		{"repair", true, id, errReachedAdmit, 0},
	} {
		t.Run(row.name, func(t *testing.T) {
			checks := 0
			op.inst.DiskState.HasCredential = row.hasCredential
			op.env.Plane = planeUntilAdmit{known: row.known}
			op.env.CheckTeamListFresh = func(context.Context) error {
				checks++
				return errStale
			}

			if _, _, err := op.admit(t.Context()); !errors.Is(err, row.want) || checks != row.wantChecks {
				t.Errorf("got %v after %d checks, want %v after %d", err, checks, row.want, row.wantChecks)
			}
		})
	}
}
