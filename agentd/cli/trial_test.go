package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// agentOnTrial reports a status. After a restart, it runs the version "old".
type agentOnTrial struct{ status wire.AgentStatus }

func (a *agentOnTrial) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Path == wire.PathRestart {
		a.status.ArtifactHash = "old"
	}
	w := httptest.NewRecorder()
	err := json.NewEncoder(w).Encode(a.status)
	return w.Result(), err
}

func TestVersionBecomesCurrentOnlyAfterCheckIn(t *testing.T) { // R4
	next := strings.Repeat("a", 64)
	for name, c := range map[string]struct {
		last *wire.LastCheckIn
		want string
	}{
		"checked in":      {&wire.LastCheckIn{OK: true}, next},
		"failed check-in": {new(wire.LastCheckIn), "old"},
		"no check-in":     {nil, "old"},
	} {
		synctest.Test(t, func(t *testing.T) {
			dirs := agentpath.Dirs{Data: t.TempDir()}
			if err := commitVersion(dirs.Data, "old"); err != nil {
				t.Fatal(err)
			}

			a := &agentOnTrial{wire.AgentStatus{ArtifactHash: next, LastCheckIn: c.last}}
			o := &updateMonitor{dirs: dirs, trialArtifactID: next, log: hclog.NewNullLogger(), mintClient: &agentClient{http: &http.Client{Transport: a}}}
			if err := o.run(t.Context(), trialTimeout); err != nil {
				t.Fatal(err)
			}

			current, _ := os.Readlink(filepath.Join(dirs.Data, agentpath.CurrentLink))
			if filepath.Base(current) != c.want || a.status.ArtifactHash != c.want {
				t.Errorf("%s: %s is current and %s runs, want %s", name, current, a.status.ArtifactHash, c.want)
			}
		})
	}
}
