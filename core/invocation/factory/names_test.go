package factory

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/localstate/statetest"
)

func TestNameCheckDelaysCommandOnlyBriefly(t *testing.T) { // R56
	const second, never = time.Second, time.Hour
	refused := errors.New("connection refused")

	for _, c := range []struct {
		name                 string
		dial, responds, ends time.Duration // a dial of 0 means none
		result, want         error
		wantWait             time.Duration
	}{
		{name: "faster than the dial", dial: 3 * second, responds: never, ends: 2 * second, wantWait: 2 * second},
		{name: "slightly slower than the dial", dial: 3 * second, responds: never, ends: 7 * second / 2, wantWait: 7 * second / 2},
		{name: "silent depot", dial: 3 * second, responds: never, ends: never, want: errSlowDepot, wantWait: 6 * second},
		{name: "satellite link", dial: time.Millisecond, responds: never, ends: 3 * 800 * time.Millisecond, wantWait: 2400 * time.Millisecond},
		{name: "silent depot without a dial", responds: never, ends: never, want: errSlowDepot, wantWait: 3 * second},
		{name: "stopped depot", dial: second, responds: never, result: refused, want: refused},
		{name: "changes take longer", responds: second / 2, ends: 5 * second, wantWait: 5 * second},
		{name: "changes never arrive", responds: second / 2, ends: never, want: errSlowDepot, wantWait: nameCheckTimeout},
		{name: "the old host is dead", dial: never, responds: second, ends: 2 * second, wantWait: 2 * second},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dialing, stop := context.WithTimeout(t.Context(), c.dial)
				defer stop()
				dial := dialing.Done
				if c.dial == 0 {
					dial = nil
				}

				began := time.Now()
				err := syncNamesWhileDialing(t.Context(), dial, func(ctx context.Context, responded func()) error {
					defer time.AfterFunc(c.responds, responded).Stop()
					select {
					case <-time.After(c.ends):
						return c.result
					case <-ctx.Done():
						return ctx.Err()
					}
				})
				if waited := time.Since(began); err != c.want || waited != c.wantWait {
					t.Errorf("got %v after %v, want %v after %v", err, waited, c.want, c.wantWait)
				}
			})
		})
	}
}

func TestOnlyStoredNameTriggersCheck(t *testing.T) { // R56
	depot := httptest.NewTLSServer(http.NotFoundHandler())
	defer depot.Close()

	link := localstate.Link{MachineID: wire.NewMachineID(), MachineName: "web", Host: "web.example"}
	for word, want := range map[string]bool{"web": true, link.MachineID: false, "unknown": false} {
		env := map[string]string{"HOME": t.TempDir()}
		p := statetest.NewPlaneInDepotTeam(t, env["HOME"], depot.URL)
		find := func(ctx context.Context, c *Call) error {
			f, v := c.Factory, p.Team()
			err := errors.Join(p.Links().Save(ctx, link), f.UpdateTeamSettings(p, v, func(choice *localstate.TeamSettings) { choice.Dir = v.Dir }))
			if err != nil {
				return err
			}

			_, _, err = f.FindStoredMachine(word) // after a check, this fails because the team's directory is empty
			if got := f.teamSync.syncedNames.Load(); got != want {
				t.Errorf("%s: got checked %t, error %v", word, got, err)
			}
			return nil
		}

		var out strings.Builder
		app := command.App{Name: "fleet", GlobalFlags: cmdflags.CommonFlags(), Commands: []*command.Command{{Name: "exec", Run: AdaptRun(find)}}}
		streams := command.IO{Stdout: &out, Stderr: &out, Getenv: func(name string) string { return env[name] }}
		if exit := app.Main([]string{"fleet", "exec"}, streams); exit != 0 {
			t.Errorf("%s: exit %d: %s", word, exit, &out)
		}
	}
}
