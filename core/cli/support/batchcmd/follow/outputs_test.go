package follow

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/lookup"
)

func TestSSHIsOptionalOnlyWhileDepotServes(t *testing.T) {
	for _, tt := range []struct {
		name               string
		sshErr             error
		hasDepot, uploaded bool
		wantOptional       []bool // for each connection of two pickups and one Print
	}{
		{"Match exec hangs", sshconfig.ErrGaveUp, true, true, []bool{true}},
		{"upload failed", sshconfig.ErrGaveUp, true, false, []bool{true, false}},
		{"depot cannot serve the machine", sshconfig.ErrGaveUp, false, false, []bool{true, false}},
		{"refused login is not repeated", errors.New("refused"), true, false, []bool{true, true}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var got []bool
				open := func(ctx context.Context, _ *factory.Call, _ lookup.Machine) (reach.Target, error) {
					got = append(got, sshconfig.IsOptional(ctx))
					return nil, tt.sshErr
				}

				s := newShelf(t)
				outputs := Outputs{Plane: s, Links: NewLinks(reach.Reach{Open: open})}
				if tt.hasDepot {
					outputs.Depot = s.reader()
				}
				if !tt.uploaded {
					s.objects = nil
				}

				discard := command.NewText(io.Discard)
				call := factory.CallOf(&command.Call{Stdout: discard, Stderr: discard, Getenv: func(string) string { return "" }})
				for _, id := range []string{"other", "m"} {
					outputs.Links.PickUp(t.Context(), fanout.Alone(call, lookup.Machine{ID: id}), "o")
				}

				err := outputs.Print(t.Context(), fanout.Alone(call, lookup.Machine{ID: "m"}), "o")
				if (err == nil) != tt.uploaded || !slices.Equal(got, tt.wantOptional) {
					t.Errorf("got %v (%v), want %v", got, err, tt.wantOptional)
				}
			})
		})
	}
}
