package lookup

import (
	"errors"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/localstate/statetest"
)

func TestRelayIsFoundByCurrentName(t *testing.T) { // R56
	old, next := "m_"+strings.Repeat("a", 26), "m_"+strings.Repeat("q", 26)
	for _, c := range []struct {
		name, oldName, nextName, word, want string
	}{
		{"unchanged", "kiosk", "spare", "kiosk", old},
		{"no recorded name", "", "spare", "kiosk", old},
		{"new name", "till", "spare", "till", old},
		{"former name that is free", "till", "spare", "kiosk", old},
		{"former name that is taken", "till", "kiosk", "kiosk", ""},
		{"ID", "till", "kiosk", old, old},
	} {
		t.Run(c.name, func(t *testing.T) {
			env := map[string]string{"HOME": t.TempDir()}
			dirs := localstate.DirsOf(func(key string) string { return env[key] })
			p, err := dirs.SaveLogin(t.Context(), "https://a.example", "", "SHA256:x", wire.LoginAnswer{SessionToken: "fs_x", Person: "dana"})
			if err != nil {
				t.Fatal(err)
			}

			unlock, err := p.Relays().Lock(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer unlock()

			err = errors.Join(
				p.Relays().Save(&localstate.Relay{Machine: old, Until: time.Now().Add(time.Hour), Pass: wire.RelayClientPass{MachineName: "kiosk"}}),
				p.MachineKeys().SaveAudienceKey(old, localstate.AudienceKeyRecord{MachineName: c.oldName}),
				p.MachineKeys().SaveAudienceKey(next, localstate.AudienceKeyRecord{MachineName: c.nextName}))
			if err != nil {
				t.Fatal(err)
			}

			if got, err := FindLinkedOrRelayed(p, c.word); err != nil || got.ID != c.want {
				t.Errorf("got %q and %v, want %q", got.ID, err, c.want)
			}
		})
	}
}

func TestPlaneCannotRedirectSignedName(t *testing.T) { // R56
	web, other := wire.Machine{ID: wire.NewMachineID(), Name: "web"}, wire.NewMachineID()
	inDepot := statetest.NewPlaneInDepotTeam(t, t.TempDir(), "https://depot.example", web)
	for name, err := range map[string]error{
		"redirected":           CheckNameAgainstTeam(inDepot, "web", other),
		"same machine":         CheckNameAgainstTeam(inDepot, "web", web.ID),
		"unsigned name":        CheckNameAgainstTeam(inDepot, "db", other),
		"team without a depot": CheckNameAgainstTeam(statetest.NewPlaneInTeam(t, web), "web", other),
	} {
		if (err != nil) != (name == "redirected") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
