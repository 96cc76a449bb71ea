package lookup

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// planeWith returns a workstation whose team signed the labels of m, and a client of a plane that reports m.
func planeWith(t *testing.T, m wire.Machine, signed string) (*localstate.Plane, *planeclient.Client) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
		list := wire.Machines{Schema: wire.SchemaMachines, Machines: []wire.Machine{}}
		if match, _ := NewLabelMatcher(r.FormValue("selector")); match(m.Labels) {
			list.Machines = append(list.Machines, m)
		}

		if r.URL.Path == wire.PathResolve {
			json.NewEncoder(w).Encode(wire.Resolved{Schema: wire.SchemaResolved, Found: []wire.ResolvedWord{{Word: m.ID, Machine: m}}})
		} else if id := path.Base(r.URL.Path); wire.IsMachineID(id) {
			json.NewEncoder(w).Encode(wire.Machine{ID: id})
		} else {
			json.NewEncoder(w).Encode(list)
		}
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
	entries := fmt.Appendf(nil, `{%q: {"labels": {%s}}}`, m.ID, signed)
	if err := os.WriteFile(filepath.Join(filepath.Dir(stored[0]), "team-machines.json"), entries, 0o600); err != nil {
		t.Fatal(err)
	}

	client, err := planeclient.New(planeclient.Options{URL: server.URL, RootsPEM: roots})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return p, client
}

func hasCode(err error, code string) bool { return err != nil && fault.Of(err).Code == code }

func TestSelectionSkipsMachineWithDisputedLabel(t *testing.T) { // R48
	for name, c := range map[string]struct {
		atPlane, signed          string
		disputed, skippedOnRetry bool
	}{
		"same label":              {"beta", `"ring": "beta"`, false, false},
		"nothing signed":          {"beta", "", false, false},
		"unrelated label differs": {"beta", `"ring": "beta", "site": "north"`, false, false},
		"plane changed the label": {"beta", `"ring": "stable"`, true, true},
		"plane added the label":   {"beta", `"site": "north"`, true, true},
		"plane hides the machine": {"stable", `"ring": "beta"`, true, false},
	} {
		m := wire.Machine{ID: wire.NewMachineID(), Name: "web", Labels: map[string]string{"ring": c.atPlane, "unsigned": "yes"}}
		p, client := planeWith(t, m, c.signed)
		list, leftOut, err := SelectComparingSignedLabels(t.Context(), p, client, wire.MachineFilter{LabelSelector: "ring=beta"})
		if err != nil || len(list) != 1 || hasCode(leftOut[m.ID], "label_disputed") != c.disputed {
			t.Errorf("%s: got %v, left out %v, error %v; want disputed %t", name, list, leftOut, err, c.disputed)
		}
		retried := &Machine{ID: m.ID}
		err = SkipSignedLabelMismatches(p, "ring=beta", []*Machine{retried})
		if err != nil || hasCode(retried.SkipErr, "label_disputed") != c.skippedOnRetry {
			t.Errorf("%s: retry: got %v, error %v; want skipped %t", name, retried.SkipErr, err, c.skippedOnRetry)
		}
	}
}

func TestSwappedNameRequiresMachineID(t *testing.T) { // R37
	m := wire.Machine{ID: wire.NewMachineID(), Name: "web"}
	for linked, swapped := range map[string]bool{m.ID: false, wire.NewMachineID(): true} {
		p, client := planeWith(t, m, "")
		link := localstate.Link{MachineID: linked, MachineName: "web", Host: "web.example"}
		if err := p.Links().Save(t.Context(), link); err != nil {
			t.Fatal(err)
		}

		for i, err := range []error{
			CheckNameAgainstLinks(t.Context(), p, client, "web", m),
			CheckLinkNameAtPlane(t.Context(), p, client, link),
			CheckRecordedDispute(p, link),
		} {
			if hasCode(err, "ambiguous") != swapped {
				t.Errorf("check %d, swapped %t: got %v", i, swapped, err)
			}
		}

		if err := CheckNameAgainstLinks(t.Context(), p, client, m.ID, m); err != nil {
			t.Fatal(err)
		}
	}
}
