// Package statetest creates a workstation's state for tests.
package statetest

import (
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// NewPlaneInTeam returns a workstation whose team has a chain, and has signed the names and labels of these machines.
func NewPlaneInTeam(t testing.TB, signed ...wire.Machine) *localstate.Plane {
	t.Helper()
	return newPlaneInTeamAt(t, t.TempDir(), signed)
}

// NewPlaneInDepotTeam is like NewPlaneInTeam, for a workstation in the directory "home" that gets the team's directory from
// a depot.
func NewPlaneInDepotTeam(t testing.TB, home, depotURL string, signed ...wire.Machine) *localstate.Plane {
	t.Helper()
	p := newPlaneInTeamAt(t, home, signed)
	view := p.Team()
	view.Dir = t.TempDir()
	view.Chain.Carrier = teamlist.CarrierDepot
	view.Settings = &teamdir.Settings{Depot: &teamdir.Depot{URL: depotURL}}

	state, err := dirsIn(home).TeamStateDir(view.MemberList.TeamID)
	if err == nil {
		err = os.WriteFile(filepath.Join(state, localstate.TeamLedgerFile), []byte("{}"), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}

	return p
}

func dirsIn(home string) localstate.Dirs {
	return localstate.DirsOf(func(name string) string { return map[string]string{"HOME": home}[name] })
}

func newPlaneInTeamAt(t testing.TB, home string, signed []wire.Machine) *localstate.Plane {
	t.Helper()
	dirs := dirsIn(home)
	p, err := dirs.SaveLogin(t.Context(), "https://p.example", "", "SHA256:x", wire.LoginAnswer{SessionToken: "fs_x", Person: "dana"})
	if err != nil {
		t.Fatal(err)
	}

	type entry struct {
		Name   string            `json:"name"`
		Labels map[string]string `json:"labels"`
	}

	entries := map[string]entry{}
	for _, m := range signed {
		entries[m.ID] = entry{m.Name, m.Labels}
	}

	view := &teamdir.View{Chain: new(teamdir.ChainView)}
	view.MemberList.TeamID = rand.Text()
	stored, _ := filepath.Glob(home + "/.local/state/fleet/planes/*/plane.json")
	dir := filepath.Dir(stored[0])
	text, err := json.Marshal(entries)
	err = errors.Join(
		err,
		os.WriteFile(filepath.Join(dir, "team-machines.json"), text, 0o600),
		os.WriteFile(filepath.Join(dir, "team.json"), []byte("{}"), 0o600),
		p.Membership().SetTeamAndMerge(t.Context(), dirs, view),
	)
	if err != nil {
		t.Fatal(err)
	}

	return p
}

// ClientWithMachine returns the client of a plane that responds to every request with one machine.
func ClientWithMachine(t testing.TB, m wire.Machine) *planeclient.Client {
	t.Helper()
	return ClientWithHandler(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			json.NewEncoder(w).Encode(wire.Machines{Schema: wire.SchemaMachines, Machines: []wire.Machine{m}})
		} else {
			json.NewEncoder(w).Encode(m)
		}
	})
}

// ClientWithHandler returns the client of a plane whose responses come from a handler that writes JSON.
func ClientWithHandler(t testing.TB, respond http.HandlerFunc) *planeclient.Client {
	t.Helper()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
		respond(w, r)
	}))
	t.Cleanup(server.Close)

	roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	client, err := planeclient.New(planeclient.Options{URL: server.URL, RootsPEM: string(roots)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}
