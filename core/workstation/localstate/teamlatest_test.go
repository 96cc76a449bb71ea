package localstate

import (
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestNothingIsEncryptedUnderOutdatedList(t *testing.T) { // R46
	key, _ := machinekey.Derive(secret.FromString("seed"), "one")
	inForce, id := firstListInForce(t), wire.NewMachineID()
	first := inForce.CurrentList.Digest
	for list, want := range map[teamlist.Digest]string{first: "", teamlist.SignedFile("later").TextDigest(): "team_list_older"} {
		report := wire.MachineSigners{TeamReport: &wire.TeamReport{TeamIdentity: string(first), MemberListDigest: string(list), ListNumber: 2}}
		report.TeamReport.Signature, _ = key.Sign(machinekey.Signers, id, report.TextToSign())
		server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, depot.PathTeam) {
				json.NewEncoder(w).Encode(depot.TeamState{ListDigest: string(list)})
				return
			}
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
			found := wire.ResolvedWord{Word: id, Machine: wire.Machine{ID: id}, Signers: &report}
			json.NewEncoder(w).Encode(wire.Resolved{Schema: wire.SchemaResolved, Found: []wire.ResolvedWord{found}})
		}))
		t.Cleanup(server.Close)

		roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
		client, err := planeclient.New(planeclient.Options{URL: server.URL, RootsPEM: string(roots)})
		if err != nil {
			t.Fatal(err)
		}

		p := &Plane{dir: t.TempDir()}
		p.team.view = &teamdir.View{Chain: &teamdir.ChainView{IdentityDigest: first, CurrentListPin: first}}
		p.team.view.MemberList.SequenceNumber = 1
		p.team.entriesByID = map[string]appliedEntry{id: {SigningKey: key.Public()}}
		p.team.memberListsInForce = inForce
		if err := p.MemberLists().CheckNoNewerListInTeam(t.Context(), client, nil); fault.CodeOf(err) != want {
			t.Errorf("got %v, want code %q", err, want)
		}

		d := &Depot{Storage: depot.BuiltIn{Client: depot.NewClient(server.URL, depot.PinOf(server.Certificate()), depot.Route{})}}
		if err := p.MemberLists().CheckNoNewerList(t.Context(), client, d, nil); fault.CodeOf(err) != want {
			t.Errorf("list at the depot: got %v, want code %q", err, want)
		}

		p.team.view.Chain.Carrier = teamlist.CarrierDepot
		p.team.view.Settings = &teamdir.Settings{Depot: new(teamdir.Depot)}
		p.team.stateDir = t.TempDir()
		if err := os.WriteFile(filepath.Join(p.team.stateDir, TeamLedgerFile), nil, 0o600); err != nil {
			t.Fatal(err)
		}

		if err := p.MemberLists().CheckNoListWithheld(t.Context(), client); fault.CodeOf(err) != want {
			t.Errorf("directory in the depot: got %v, want code %q", err, want)
		}

		p.team.view.Chain.ListWithheld = true
		if p.MemberLists().CheckNoNewerListInTeam(t.Context(), client, nil) == nil {
			t.Error("an undecided fork is accepted")
		}
	}
}

func TestNewMachineGetsNoDroppedKey(t *testing.T) { // R46
	key, _ := machinekey.Derive(secret.FromString("seed"), "one")
	inForce, id := firstListInForce(t), wire.NewMachineID()
	first, later := inForce.CurrentList.Digest, teamlist.SignedFile("later").TextDigest()
	dana := inForce.Signers()[0].Fingerprint

	for _, row := range []struct {
		name      string
		atDepot   teamlist.Digest // "" if the depot is down
		noDepot   bool
		former    string
		onMachine wire.SignerKind // dana's key in the machine's later list, or "" if it is gone
		refuses   bool
	}{
		{name: "removed at the depot", atDepot: later, former: dana, onMachine: wire.SignerFull, refuses: true},
		{name: "restricted", atDepot: later, onMachine: wire.SignerLimited, refuses: true},
		{name: "removed on a machine", noDepot: true, refuses: true},
		{name: "later list only adds", atDepot: later, former: "SHA256:other", onMachine: wire.SignerFull},
		{name: "machine does not tell kinds", noDepot: true, onMachine: wire.SignerUnstated},
		{name: "depot is not ahead", atDepot: first, former: dana},
		{name: "depot is down"},
	} {
		t.Run(row.name, func(t *testing.T) {
			report := wire.MachineSigners{TeamReport: &wire.TeamReport{TeamIdentity: string(first), MemberListDigest: string(later), ListNumber: 2}}
			if row.onMachine != "" {
				report.Signers = []wire.ReportedSigner{{Fingerprint: dana, Kind: row.onMachine}}
			}
			report.TeamReport.Signature, _ = key.Sign(machinekey.Signers, id, report.TextToSign())

			server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch {
				case !strings.HasPrefix(r.URL.Path, depot.PathTeam):
					w.Header().Set("Content-Type", "application/json")
					w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
					found := wire.ResolvedWord{Word: id, Machine: wire.Machine{ID: id}, Signers: &report}
					json.NewEncoder(w).Encode(wire.Resolved{Schema: wire.SchemaResolved, Found: []wire.ResolvedWord{found}})
				case row.atDepot == "":
					w.WriteHeader(http.StatusNotFound)
				case strings.HasSuffix(r.URL.Path, "/list"):
					json.NewEncoder(w).Encode(depot.TeamState{ListDigest: string(row.atDepot)})
				default:
					w.Write([]byte(row.former))
				}
			}))
			defer server.Close()

			roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
			client, err := planeclient.New(planeclient.Options{URL: server.URL, RootsPEM: string(roots)})
			if err != nil {
				t.Fatal(err)
			}
			var builtIn *depot.BuiltIn
			if !row.noDepot {
				builtIn = &depot.BuiltIn{Client: depot.NewClient(server.URL, depot.PinOf(server.Certificate()), depot.Route{})}
			}

			p := &Plane{dir: t.TempDir()}
			p.team.view = &teamdir.View{Chain: &teamdir.ChainView{IdentityDigest: first, CurrentListPin: first}}
			p.team.view.MemberList.SequenceNumber = 1
			p.team.view.MemberList.TeamID = "team"
			p.team.entriesByID = map[string]appliedEntry{id: {SigningKey: key.Public()}}
			p.team.memberListsInForce = inForce
			if err := p.MemberLists().CheckNoSignerRevoked(t.Context(), client, builtIn); (err != nil) != row.refuses {
				t.Errorf("got %v, want a refusal: %t", err, row.refuses)
			}
		})
	}
}
