package storage

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

// readerOf returns a reader for a team with the given machine entries, whose plane reports one order.
func readerOf(t *testing.T, entries string, o wire.OrderRecord) *evidenceReader {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
		json.NewEncoder(w).Encode(wire.Orders{Schema: wire.SchemaOrders, Orders: []wire.OrderRecord{o}})
	}))
	t.Cleanup(server.Close)

	roots := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	env := map[string]string{"HOME": t.TempDir()}
	dirs := localstate.DirsOf(func(name string) string { return env[name] })
	p, err := dirs.SaveLogin(t.Context(), server.URL, roots, "SHA256:x", wire.LoginAnswer{SessionToken: "fs_x", Person: "dana"})
	if err != nil {
		t.Fatal(err)
	}

	stored, _ := filepath.Glob(env["HOME"] + "/.local/state/fleet/planes/*/plane.json")
	if err := os.WriteFile(filepath.Join(filepath.Dir(stored[0]), "team-machines.json"), []byte(entries), 0o600); err != nil {
		t.Fatal(err)
	}

	client, err := planeclient.New(planeclient.Options{URL: server.URL, RootsPEM: roots})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })

	finder := &batch.Finder{Plane: p, Client: client, VerifyingClient: batch.NewVerifyingClient(p, client)}
	return &evidenceReader{client: &batch.Client{Finder: finder}, isResultVerified: map[history.SignedResult]bool{}}
}

func TestOnlyResultsSignedByTeamMachinesCount(t *testing.T) { // R53
	key, _ := machinekey.Derive(secret.FromString("seed"), "one")
	other, _ := machinekey.Derive(secret.FromString("seed"), "two")
	machine := wire.NewMachineID()
	inTeam := fmt.Sprintf("{%q: {}}", machine)
	for name, c := range map[string]struct {
		entries  string
		known    machinekey.Public
		signer   *machinekey.Key
		idSuffix string
		want     int
	}{
		"signed":           {inTeam, key.Public(), key, "", 1},
		"unsigned":         {inTeam, key.Public(), nil, "", 0},
		"other key":        {inTeam, key.Public(), other, "", 0},
		"unknown key":      {inTeam, "", key, "", 0},
		"outside the team": {"{}", key.Public(), key, "", 0},
		"other order":      {inTeam, key.Public(), key, "x", 0},
	} {
		r := historytest.NewRelease("v1 unproven")
		v := r.LatestVersionChange()
		o := wire.OrderRecord{Machine: machine, ID: v.ProvingOrderIDs(0)[0] + c.idSuffix, State: wire.OrderDone, Exit: new(0)}
		if c.signer != nil {
			o.ResultProof, _ = orderformat.Result{MachineID: machine, OrderID: o.ID}.SignProof(c.signer, orderformat.ResultTicket{})
		}

		e := readerOf(t, c.entries, o)
		if err := e.client.Plane.MachineKeys().SaveSigningKey(machine, c.known); err != nil {
			t.Fatal(err)
		}

		e.batches = map[wire.BatchName]*wire.Batch{v.BatchName(): {ID: v.BatchID(), State: wire.BatchDone, Counts: wire.BatchCounts{Succeeded: 1}}}
		var found history.Evidence
		if err := e.collectEvidence(t.Context(), r, v, &found); err != nil || len(found.SignedResults) != c.want {
			t.Errorf("%s: got %d results from the plane, error %v; want %d", name, len(found.SignedResults), err, c.want)
		}

		claimed := []history.SignedResult{{Machine: machine, Order: o.ID, Proof: o.ResultProof}}
		v.JobVerdict = &history.SignedVerdict{Doc: history.VerdictDoc{State: history.Good, Results: claimed}}
		if got := e.verifiedJobResults(t.Context(), v); len(got) != c.want {
			t.Errorf("%s: got %d results from a job's verdict, want %d", name, len(got), c.want)
		}
	}
}
