package follow

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

func TestMatchExecIsAbandonedOnlyForWholeResult(t *testing.T) {
	const never = 0
	for _, tt := range []struct {
		name   string
		change func(*shelf)
		want   time.Duration
	}{
		{"uploaded", func(*shelf) {}, resultPollInterval},
		{"still running", func(s *shelf) { s.lateBy = time.Minute }, time.Minute},
		{"ended without starting", func(s *shelf) { s.record.StartedAt, s.objects = nil, nil }, resultPollInterval},
		{"upload failed", func(s *shelf) { s.objects = nil }, never},
		{"end is missing", func(s *shelf) { delete(s.objects, 1) }, never},
		{"gap", func(s *shelf) { s.objects[1] = s.seal(s.slot(), 1, 5, "wo") }, never},
		{"depot is down", func(s *shelf) { s.failure = errDown }, never},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newShelf(t)
				s.record.StartedAt = new(wire.Time)
				tt.change(s)

				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()

				var got time.Duration
				links := SSHAccess{Depot: s.reader()}
				if links.awaitOutputInDepot(ctx, "m", "o") {
					got = time.Since(s.began)
				}
				if got != tt.want || links.depotWasFasterThanSSH.Load() != (tt.want != never) {
					t.Errorf("got %v (abandoned = %v), want %v", got, links.depotWasFasterThanSSH.Load(), tt.want)
				}
			})
		})
	}
}

func TestOutputTriesSSHAtMostOnce(t *testing.T) {
	for _, tt := range []struct {
		name                          string
		hasDepot, uploaded, abandoned bool
		want                          int
	}{
		{"no depot", false, false, false, 1},
		{"uploaded", true, true, false, 1},
		{"upload failed", true, false, false, 1},
		{"uploaded, after a slow Match exec", true, true, true, 0},
		{"upload failed, after a slow Match exec", true, false, true, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				got := 0
				links := NewSSHAccess(reach.Reach{Open: func(ctx context.Context, _ *factory.Call, _ lookup.Machine) (reach.Target, error) {
					got++
					if sshconfig.IsOptionalConn(ctx) != tt.hasDepot {
						t.Errorf("want optional = %v", tt.hasDepot)
					}
					return nil, errors.New("refused")
				}})
				links.IsOnlyOutputSource = true // skips the lookup of earlier refusals
				links.depotWasFasterThanSSH.Store(tt.abandoned)

				s := newShelf(t)
				s.record.StartedAt = new(wire.Time)
				if tt.hasDepot {
					links.Depot = s.reader()
				}
				if !tt.uploaded {
					s.objects = nil
				}

				discard := command.NewText(io.Discard)
				call := factory.CallOf(&command.Call{Stdout: discard, Stderr: discard, Getenv: func(string) string { return "" }})
				one := fanout.NewMachineCall(call, lookup.Machine{ID: "m", Link: new(localstate.Link)})
				err := SSHOrDepotOutput{Plane: s, Links: links, Depot: links.Depot}.Print(t.Context(), one, "o")
				if (err == nil) != tt.uploaded || got != tt.want {
					t.Errorf("got %d attempts (%v), want %d", got, err, tt.want)
				}
			})
		})
	}
}
