package cli_test

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/env"
	"fleet.example/fleet/core/workstation/operator"
)

// fakePlane is a plane with fixed data.
type fakePlane struct {
	*httptest.Server
	t    *testing.T
	home string

	mu       sync.Mutex
	machines []wire.Machine
	deleted  map[string]wire.Deleted
	audit    []wire.AuditEntry
	head     *wire.AuditHead // the head that the plane reports; nil: the last entry of audit
	tokens   []wire.Token
	refuse   map[string]int // paths that the plane refuses, with the status of the response
	asked    []string       // the changes that were requested, in order
	// rotates returns the URL rotation that the plane reports. "action" is the requested action, or "" for a GET
	// request. If rotates is nil, the plane reports sampleRotation.
	rotates func(action string) wire.MaterialRotation
}

const (
	idWeb  = clitest.IDWeb
	idWeb2 = clitest.IDWeb2
	idNew  = clitest.IDNew
	idGone = "m_dddddddddddddddddddddddddd"
)

func ptr[T any](v T) *T { return &v }

func newFake(t *testing.T) *fakePlane {
	t.Helper()
	p := &fakePlane{t: t, home: t.TempDir(), machines: clitest.Machines(), audit: clitest.AuditChain(3), refuse: map[string]int{},
		deleted: map[string]wire.Deleted{idGone: {Machine: idGone, Name: "old", At: *clitest.At("2026-01-02T03:04:05Z"), By: "person:dana", LastPresented: clitest.At("2026-01-02T03:05:00Z")}},
		tokens:  clitest.Tokens()}
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+wire.PathMachines, p.list)
	mux.HandleFunc("GET "+wire.PathMachines+"/{id}", p.one)
	mux.HandleFunc("DELETE "+wire.PathMachines+"/{id}", p.remove)
	mux.HandleFunc("POST "+wire.PathMachines+"/{id}/rename", p.edit)
	mux.HandleFunc("POST "+wire.PathMachines+"/{id}/labels", p.edit)
	mux.HandleFunc("POST "+wire.PathMachines+"/{id}/requests", p.ask)
	mux.HandleFunc("GET "+wire.PathAudit, p.auditLog)
	mux.HandleFunc("GET "+wire.PathWhoami, func(w http.ResponseWriter, _ *http.Request) {
		p.answer(w, wire.Whoami{Schema: wire.SchemaWhoami, Plane: "https://plane", Kind: "person", Name: "dana", Role: "owner", Key: "SHA256:abc", ExpiresAt: clitest.At("2026-01-02T15:04:05Z")})
	})
	mux.HandleFunc("POST "+wire.PathLogout, func(w http.ResponseWriter, _ *http.Request) { p.did("logout"); p.answer(w, struct{}{}) })
	mux.HandleFunc("GET "+wire.PathTokens, func(w http.ResponseWriter, _ *http.Request) {
		p.answer(w, wire.Tokens{Schema: wire.SchemaTokens, Tokens: p.tokens})
	})
	mux.HandleFunc("POST "+wire.PathTokens, func(w http.ResponseWriter, r *http.Request) {
		var req wire.TokenRequest
		json.NewDecoder(r.Body).Decode(&req)
		p.did("token %s %v %g", req.Name, req.Scopes, req.ExpiresS)
		p.answer(w, wire.TokenCreated{Secret: "ft_thesecret", Token: wire.Token{Name: req.Name, Owner: "dana", Scopes: req.Scopes,
			CreatedAt: *clitest.At("2026-01-01T00:00:00Z"), ExpiresAt: *clitest.At("2026-04-01T00:00:00Z")}})
	})
	mux.HandleFunc("DELETE "+wire.PathTokens+"/{name}", func(w http.ResponseWriter, r *http.Request) {
		p.did("token rm %s", r.PathValue("name"))
		p.answer(w, struct{}{})
	})
	mux.HandleFunc("POST "+wire.PathPersons, func(w http.ResponseWriter, r *http.Request) {
		var req wire.PersonRequest
		json.NewDecoder(r.Body).Decode(&req)
		p.did("person %s %s", req.Name, req.Role)
		p.answer(w, wire.PersonInvited{Name: req.Name, Role: req.Role, Invitation: "fi_thesecret", ExpiresAt: *clitest.At("2026-01-02T00:00:00Z")})
	})
	// Answer 404, like an older plane that does not have this endpoint.
	mux.HandleFunc("POST "+wire.PathResolve, func(w http.ResponseWriter, _ *http.Request) {
		p.say(w, http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound})
	})
	p.persons(mux)
	p.rotations(mux)
	p.Server = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer fs_session" {
			p.say(w, http.StatusUnauthorized, wire.ErrorDetail{Code: wire.CodeUnauthorized})
			return
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		if status := p.refuse[r.URL.Path]; status != 0 {
			p.say(w, status, wire.ErrorDetail{Code: wire.CodeForbidden, Message: "not \x1b[31myours"})
			return
		}
		mux.ServeHTTP(w, r)
	}))
	t.Cleanup(p.Close)
	roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.Certificate().Raw})
	_, err := p.dirs().SaveLogin(t.Context(), p.URL, string(roots), "SHA256:abc", wire.LoginAnswer{
		Token: "fs_session", Person: "dana", Role: "owner", ExpiresAt: wire.Time{Time: time.Now().Add(time.Hour)}})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *fakePlane) getenv(k string) string { return map[string]string{"HOME": p.home}[k] }
func (p *fakePlane) dirs() operator.Dirs    { return operator.DirsOf(p.getenv) }

func (p *fakePlane) kept() *operator.Plane {
	p.t.Helper()
	k, err := p.dirs().OpenPlane("")
	if err != nil {
		p.t.Fatal(err)
	}
	return k
}

func (p *fakePlane) did(format string, args ...any) {
	p.asked = append(p.asked, fmt.Sprintf(format, args...))
}

func (p *fakePlane) answer(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(v)
}

func (p *fakePlane) say(w http.ResponseWriter, status int, d wire.ErrorDetail) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(wire.Error{Error: d})
}

func (p *fakePlane) list(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	out := []wire.Machine{}
	for i := range p.machines {
		p.hear(i)
		m := p.machines[i]
		match := q.Get("match")
		if match != "" && !strings.HasPrefix(m.ID, match) && !strings.HasPrefix(m.Name, match) {
			continue
		}
		if match == m.Name && match != "" {
			out = []wire.Machine{m}
			break
		}
		if q.Get("presence") != "" && q.Get("presence") != m.Presence || q.Get("selector") == "env=prod" && m.Labels["env"] != "prod" {
			continue
		}
		out = append(out, m)
	}
	p.answer(w, wire.Machines{Schema: wire.SchemaMachines, PlaneTime: *clitest.At("2026-01-02T03:04:09Z"), Machines: out})
}

func (p *fakePlane) find(w http.ResponseWriter, id string) int {
	for i, m := range p.machines {
		if m.ID == id {
			return i
		}
	}
	if d, ok := p.deleted[id]; ok {
		p.say(w, http.StatusGone, wire.ErrorDetail{Code: wire.CodeDeleted, Message: "deleted", Deleted: &d})
	} else {
		p.say(w, http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound, Message: "there is no machine " + id})
	}
	return -1
}

func (p *fakePlane) one(w http.ResponseWriter, r *http.Request) {
	if i := p.find(w, r.PathValue("id")); i >= 0 {
		p.hear(i)
		p.answer(w, p.machines[i])
	}
}

func (p *fakePlane) remove(w http.ResponseWriter, r *http.Request) {
	id := r.PathValue("id")
	i := p.find(w, id)
	if i < 0 {
		return
	}
	p.did("delete %s", id)
	d := wire.DeleteAnswer{Machine: id, Name: p.machines[i].Name, At: *clitest.At("2026-01-02T03:04:05Z")}
	p.machines = append(p.machines[:i:i], p.machines[i+1:]...)
	p.answer(w, d)
}

func (p *fakePlane) edit(w http.ResponseWriter, r *http.Request) {
	i := p.find(w, r.PathValue("id"))
	if i < 0 {
		return
	}
	var req struct {
		wire.RenameRequest
		wire.LabelRequest
	}
	json.NewDecoder(r.Body).Decode(&req)
	if req.Name != "" {
		p.machines[i].Name = req.Name
	}
	for k, v := range req.Set {
		p.machines[i].Labels[k] = v
	}
	for _, k := range req.Remove {
		delete(p.machines[i].Labels, k)
	}
	p.answer(w, p.machines[i])
}

// ask stores a request to rotate, with a fixed time.
func (p *fakePlane) ask(w http.ResponseWriter, r *http.Request) {
	i := p.find(w, r.PathValue("id"))
	if i < 0 {
		return
	}
	var req wire.AskRequest
	json.NewDecoder(r.Body).Decode(&req)
	p.did("%s %s %g", req.Kind, p.machines[i].ID, req.OlderThanS)
	m, now := &p.machines[i], clitest.At("2026-01-02T03:04:05Z")
	young := m.Credential.IssuedAt != nil && now.Sub(m.Credential.IssuedAt.Time).Seconds() < req.OlderThanS
	if m.Requests.Rotate == nil && !young {
		m.Requests.Rotate = now
	}
	p.answer(w, *m)
}

// hear simulates the next check of a machine. If the machine is present and was asked to rotate, it
// rotates.
func (p *fakePlane) hear(i int) {
	m := &p.machines[i]
	diskFull := slices.ContainsFunc(m.Readiness.Blockers, func(b wire.Blocker) bool { return b.Code == "credential_unwritable" })
	if m.Requests.Rotate != nil && m.Presence == wire.Present && !diskFull {
		m.Requests.Rotate = nil
		m.Credential.Generation++
		m.Credential.IssuedAt = clitest.At("2026-01-02T03:05:00Z")
	}
}

func (p *fakePlane) auditLog(w http.ResponseWriter, r *http.Request) {
	a := wire.Audit{Schema: wire.SchemaAudit, Entries: []wire.AuditEntry{}, Head: wire.AuditHead{Hash: strings.Repeat("0", 64)}}
	for _, e := range p.audit {
		a.Head = wire.AuditHead{Seq: e.Seq, Hash: e.Hash}
		if id := r.URL.Query().Get("machine"); id == "" || e.Subject == "machine:"+id {
			a.Entries = append(a.Entries, e)
		}
	}
	if p.head != nil {
		a.Head = *p.head
	}
	p.answer(w, a)
}

// run runs fleet in this process.
func (p *fakePlane) run(args ...string) (out, errOut string, exit int) {
	p.t.Helper()
	return p.runWith("", args...)
}

// runOnFakeClock is like run, but no time passes during a request.
func (p *fakePlane) runOnFakeClock(args ...string) (out, errOut string, exit int) {
	p.t.Helper()
	p.Config.SetKeepAlivesEnabled(false) // the clock stands still while a connection is open
	app := cli.App(p.getenv, env.Build{Version: "1.2.3"})
	app.Signals = false // os/signal does not work inside synctest
	var o, e bytes.Buffer
	synctest.Test(p.t, func(*testing.T) {
		exit = app.Main(append([]string{"fleet"}, args...), command.IO{Stdin: strings.NewReader(""), Stdout: &o, Stderr: &e, Getenv: p.getenv})
	})
	return o.String(), e.String(), exit
}

func (p *fakePlane) runWith(stdin string, args ...string) (out, errOut string, exit int) {
	p.t.Helper()
	var o, e bytes.Buffer
	exit = cli.Main(append([]string{"fleet"}, args...), command.IO{Stdin: strings.NewReader(stdin), Stdout: &o, Stderr: &e, Getenv: p.getenv}, env.Build{Version: "1.2.3"})
	return o.String(), e.String(), exit
}

func TestLinksFromOldURLAreImported(t *testing.T) {
	p := newFake(t)
	doc := `{"schema":"fleet.links/v1","plane":"https://old.example","links":[{"machine":"` + idWeb + `","host":"web"}]}`
	if _, errOut, exit := p.runWith(doc, "host", "import"); exit != 2 || !strings.Contains(errOut, "belong to the plane") {
		t.Error(exit, errOut)
	}
	if err := p.kept().KeepURLs(t.Context(), "", "https://old.example"); err != nil {
		t.Fatal(err)
	}
	if _, errOut, exit := p.runWith(doc, "host", "import"); exit != 0 || !strings.HasPrefix(errOut, "1 links imported") {
		t.Error(exit, errOut)
	}
}
