package install_test

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

func init() { programs.IgnoreInstalled() }

// joinPlane is a plane whose answers a test chooses, and a computer that is logged in there.
type joinPlane struct {
	t     *testing.T
	mux   *http.ServeMux
	home  string
	state *localstate.Plane

	machines atomic.Pointer[[]wire.Machine] // the answer to every list
}

func newJoinPlane(t *testing.T) *joinPlane {
	p := &joinPlane{t: t, mux: http.NewServeMux(), home: port.SocketDir(t)}
	p.machines.Store(new([]wire.Machine))
	p.mux.HandleFunc("GET "+wire.PathMachines, func(w http.ResponseWriter, _ *http.Request) {
		clitest.AnswerJSON(w, wire.Machines{Schema: wire.SchemaMachines, Machines: *p.machines.Load()})
	})
	srv := httptest.NewTLSServer(p.mux)
	t.Cleanup(srv.Close)

	roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: srv.Certificate().Raw})
	login := wire.LoginAnswer{SessionToken: "fs_x", Person: "dana", Role: wire.RoleOwner, ExpiresAt: wire.Time{Time: time.Now().Add(time.Hour)}}
	var err error
	if p.state, err = localstate.DirsOf(p.getenv).SaveLogin(t.Context(), srv.URL, string(roots), "SHA256:key", login); err != nil {
		t.Fatal(err)
	}

	if err := p.state.Login().SavePublicKey(t.Context(), clitest.LoginKey); err != nil {
		t.Fatal(err)
	}

	return p
}

func (p *joinPlane) getenv(name string) string {
	return map[string]string{"HOME": p.home, "XDG_RUNTIME_DIR": p.home}[name]
}

func (p *joinPlane) answer(pattern string, status int, document any) {
	p.mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
		w.WriteHeader(status)
		json.NewEncoder(w).Encode(document)
	})
}

// fleet runs a command, which must end with this exit code and print these words.
func (p *joinPlane) fleet(exit int, words string, args ...string) string {
	p.t.Helper()
	var out bytes.Buffer
	got := cli.Main(append([]string{"fleet"}, args...), command.IO{
		Stdin:  strings.NewReader(""),
		Stdout: &out,
		Stderr: &out,
		Getenv: p.getenv,
	}, installenv.Build{Version: "1"})
	if got != exit || !strings.Contains(out.String(), words) {
		p.t.Errorf("%v: want exit %d and %q, got %d: %s", args, exit, words, got, &out)
	}
	return out.String()
}

func TestAdmitRefusesBadInput(t *testing.T) {
	p := newJoinPlane(t)
	if err := os.WriteFile(filepath.Join(p.home, "old.admission"), nil, 0o600); err != nil {
		t.Fatal(err)
	}

	p.fleet(2, "--out must name a directory", "admit", "box", "--out", "")
	p.fleet(2, "cannot use --arch with --out", "admit", "box", "--arch", "arm", "--out", p.home)
	p.fleet(2, "fleet admit 'k[1-11]' --label a=b --out admissions", "admit", "k[1-11]", "--arch", "arm", "--label", "a=b")
	p.fleet(1, "no artifact for linux/amd64", "admit", "box") // this plane would answer an admission with 404
	p.fleet(2, "../box", "admit", "../box", "--out", p.home)
	p.fleet(2, "given twice", "admit", "a", "b", "a", "--out", p.home)
	p.fleet(2, "k2 is given twice", "admit", "k[1-3]", "k2", "--out", p.home)
	p.fleet(2, "missing closing bracket", "admit", "k[1-3", "--out", p.home)
	p.fleet(2, "more than 10000", "admit", "k[1-50000]", "--out", p.home)
	p.fleet(2, "90 days", "admit", "box", "--expires", "2400h", "--out", p.home)
	p.fleet(2, "KEY=VALUE", "admit", "box", "--label", "web", "--out", p.home)
	p.fleet(2, "not a directory", "admit", "box", "--out", filepath.Join(p.home, "old.admission"))
	p.fleet(9, "already exists", "admit", "new", "old", "--out", p.home)
}

func TestAdmitRefusesIDOfKnownMachine(t *testing.T) { // R37
	p := newJoinPlane(t)
	p.answer("POST "+wire.PathMachines, http.StatusOK, wire.AdmitAnswer{Machine: wire.NewMachineID(), CredentialGeneration: 1, Status: wire.AdmitNew})
	p.fleet(9, "belongs to another machine", "admit", "vault", "kiosk", "--out", p.home)
	files, _ := filepath.Glob(filepath.Join(p.home, "*.admission"))
	if len(files) != 1 || filepath.Base(files[0]) != "vault.admission" {
		t.Errorf("got the files %v, want only that of the first machine", files)
	}
}

func TestAdmitPrintsDocumentAfterFailure(t *testing.T) {
	p := newJoinPlane(t)
	p.answer("POST "+wire.PathMachines, http.StatusOK, wire.AdmitAnswer{Machine: wire.NewMachineID(), CredentialGeneration: 1, Status: wire.AdmitNew})
	p.fleet(9, `"name": "vault"`, "admit", "vault", "kiosk", "--out", p.home, "--json") // the second machine gets the same ID
}

func TestWaysToAddMachinePointToAdmit(t *testing.T) {
	p := newJoinPlane(t)
	p.fleet(0, "\n  admit ", "help")
	p.fleet(2, "without SSH: fleet admit pi\n", "add", "pi")
	p.fleet(2, "without SSH: fleet admit MACHINE\n", "join")
	p.fleet(2, "without SSH: fleet admit MACHINE\n", "enroll", "dana@pi")
	closed, err := port.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	p.fleet(7, "has no SSH server: fleet admit pi\n", "install", "dana@"+closed, "--name", "pi")
}

func TestApproveRefusesUnclearCommandLines(t *testing.T) {
	p := newJoinPlane(t)
	p.fleet(2, "CODE is missing", "approve")
	p.fleet(2, "use only one of CODE, --from and --waiting", "approve", "--waiting", "--from", "devices.csv")
	p.fleet(2, "--name needs a CODE", "approve", "--from", "devices.csv", "--name", "box")
	p.fleet(2, "--replace needs", "approve", "ABCD-EFGH", "--replace")
	p.fleet(2, "cannot read --from", "approve", "--from", filepath.Join(p.home, "missing.csv"))
	p.fleet(5, "requires a team", "approve", "--waiting")
	p.fleet(2, "would request approval again", "deny", "ABCD-EFGH-ABCD-EFGH-AB")
}

func TestSkipExistingRefusesNameThatInterruptedRunLeftWithoutFile(t *testing.T) {
	p := newJoinPlane(t)
	id := wire.NewMachineID()
	p.mux.HandleFunc("POST "+wire.PathMachines, func(http.ResponseWriter, *http.Request) {
		p.machines.Store(&[]wire.Machine{{ID: id, Name: "app", Admission: &wire.MachineAdmission{}}})
		panic(http.ErrAbortHandler) // the response is lost
	})

	admit := []string{"admit", "app", "--out", p.home, "--skip-existing"}
	p.fleet(7, "", admit...)
	p.fleet(9, "fleet delete "+id, admit...)
}

func TestOverviewOfDeadServerPointsToRestore(t *testing.T) {
	p := newJoinPlane(t)
	p.mux.HandleFunc("/", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	p.fleet(7, "fleet help restore", "overview")
}

func TestOverviewSuggestsRestoreOnlyIfNoPlaneAnswers(t *testing.T) {
	for _, c := range []struct {
		name, contentType, body string
		wantRestore             bool
	}{
		{"the plane has no database", "application/json", `{"error":{"code":"unavailable","message":"no database"}}`, false},
		{"a load balancer has no healthy plane", "text/html", "<h1>503</h1>", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newJoinPlane(t)
			p.mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", c.contentType)
				w.WriteHeader(http.StatusServiceUnavailable)
				w.Write([]byte(c.body))
			})

			said := p.fleet(7, "", "overview")
			before, _, hasRestore := strings.Cut(said, "fleet help restore")
			if hasRestore != c.wantRestore || (hasRestore && !strings.Contains(before, "planed status")) {
				t.Errorf("got %q, want a restore: %v, and only after planed status", said, c.wantRestore)
			}
		})
	}
}
