package inprocess

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// Plane is a plane with fixed data, and a computer that is logged in there.
type Plane struct {
	*httptest.Server
	Home    string // the home directory of the computer
	t       *testing.T
	sockets string

	sync.Mutex // held during each request
	Machines   []wire.Machine
	Audit      []wire.AuditEntry
	Head       *wire.AuditHead // the head that the plane reports; nil: the last entry of Audit
	Refuse     map[string]int  // paths that the plane refuses, with the status of the response
	Asked      []string        // the changes that were requested, in order
	// Rotates returns the URL rotation that the plane reports. "action" is the requested action, or "" for a GET
	// request. If Rotates is nil, the plane reports SampleRotation.
	Rotates func(action string) wire.MaterialRotation
	deleted map[string]wire.Deleted
	tokens  []wire.Token
}

// IDGone is the ID of a machine that the plane has deleted.
const IDGone = "m_dddddddddddddddddddddddddd"

// NewPlane starts a plane with the samples of package clitest. It ends with the test.
func NewPlane(t *testing.T) *Plane {
	t.Helper()
	p := &Plane{t: t, Home: t.TempDir(), sockets: port.SocketDir(t),
		Machines: clitest.Machines(), Audit: clitest.AuditChain(3), Refuse: map[string]int{},
		deleted: map[string]wire.Deleted{IDGone: {
			Machine:                 IDGone,
			Name:                    "old",
			At:                      *clitest.At("2026-01-02T03:04:05Z"),
			By:                      "person:dana",
			CredentialLastPresented: clitest.At("2026-01-02T03:05:00Z"),
		}},
		tokens: clitest.Tokens()}

	mux := http.NewServeMux()
	mux.HandleFunc("GET "+wire.PathMachines, p.list)
	mux.HandleFunc("GET "+wire.PathMachines+"/{id}", p.one)
	mux.HandleFunc("DELETE "+wire.PathMachines+"/{id}", p.remove)
	mux.HandleFunc("POST "+wire.PathMachines+"/{id}/rename", p.edit)
	mux.HandleFunc("POST "+wire.PathMachines+"/{id}/labels", p.edit)
	mux.HandleFunc("POST "+wire.PathMachines+"/{id}/requests", p.ask)
	mux.HandleFunc("GET "+wire.PathAudit, p.auditLog)

	mux.HandleFunc("GET "+wire.PathWhoami, func(w http.ResponseWriter, _ *http.Request) {
		clitest.AnswerJSON(w, wire.Whoami{
			Schema:         wire.SchemaWhoami,
			PlaneURL:       "https://plane",
			Kind:           "person",
			Name:           "dana",
			Role:           "owner",
			KeyFingerprint: "SHA256:abc",
			ExpiresAt:      clitest.At("2026-01-02T15:04:05Z"),
		})
	})

	mux.HandleFunc("POST "+wire.PathLogout, func(w http.ResponseWriter, _ *http.Request) { p.did("logout"); clitest.AnswerJSON(w, struct{}{}) })
	mux.HandleFunc("GET "+wire.PathTokens, func(w http.ResponseWriter, _ *http.Request) {
		clitest.AnswerJSON(w, wire.Tokens{Schema: wire.SchemaTokens, Tokens: p.tokens})
	})

	mux.HandleFunc("POST "+wire.PathTokens, func(w http.ResponseWriter, r *http.Request) {
		var req wire.TokenRequest
		json.NewDecoder(r.Body).Decode(&req)
		p.did("token %s %v %g", req.Name, req.Scopes, req.ExpiresS)
		clitest.AnswerJSON(w, wire.TokenCreated{Secret: "ft_thesecret", Name: req.Name, Owner: "dana", Scopes: req.Scopes,
			CreatedAt: *clitest.At("2026-01-01T00:00:00Z"), ExpiresAt: *clitest.At("2026-04-01T00:00:00Z")})
	})

	mux.HandleFunc("DELETE "+wire.PathTokens+"/{name}", func(w http.ResponseWriter, r *http.Request) {
		p.did("token rm %s", r.PathValue("name"))
		clitest.AnswerJSON(w, struct{}{})
	})

	mux.HandleFunc("POST "+wire.PathPersons, func(w http.ResponseWriter, r *http.Request) {
		var req wire.PersonRequest
		json.NewDecoder(r.Body).Decode(&req)
		p.did("person %s %s", req.Name, req.Role)
		clitest.AnswerJSON(w, wire.PersonInvited{Name: req.Name, Role: req.Role,
			InvitationSecret: "fi_thesecret", ExpiresAt: *clitest.At("2026-01-02T00:00:00Z")})
	})

	mux.HandleFunc("POST "+wire.PathResolve, p.resolve)
	p.persons(mux)
	p.rotations(mux)

	p.Server = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
		if r.Header.Get("Authorization") != "Bearer fs_session" {
			p.say(w, http.StatusUnauthorized, wire.ErrorDetail{Code: wire.CodeUnauthorized})
			return
		}
		p.Lock()
		defer p.Unlock()
		if status := p.Refuse[r.URL.Path]; status != 0 {
			p.say(w, status, wire.ErrorDetail{Code: wire.CodeForbidden, Message: "not \x1b[31myours"})
			return
		}
		mux.ServeHTTP(w, r)
	}))
	t.Cleanup(p.Close)

	roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.Certificate().Raw})
	_, err := p.Dirs().SaveLogin(t.Context(), p.URL, string(roots), "SHA256:abc", wire.LoginAnswer{
		SessionToken: "fs_session", Person: "dana", Role: "owner", ExpiresAt: wire.Time{Time: time.Now().Add(time.Hour)}})
	if err != nil {
		t.Fatal(err)
	}

	return p
}

// Getenv returns a variable of the computer.
func (p *Plane) Getenv(k string) string {
	return map[string]string{"HOME": p.Home, "XDG_RUNTIME_DIR": p.sockets}[k]
}

// Dirs returns the directories of the computer.
func (p *Plane) Dirs() localstate.Dirs { return localstate.DirsOf(p.Getenv) }

// State returns what the computer keeps about the plane.
func (p *Plane) State() *localstate.Plane {
	p.t.Helper()
	k, err := p.Dirs().OpenPlane("")
	if err != nil {
		p.t.Fatal(err)
	}
	return k
}

func (p *Plane) did(format string, args ...any) {
	p.Asked = append(p.Asked, fmt.Sprintf(format, args...))
}

func (p *Plane) say(w http.ResponseWriter, status int, d wire.ErrorDetail) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(wire.Error{Error: d})
}

func (p *Plane) list(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	out := []wire.Machine{}
	for i := range p.Machines {
		p.simulateCheckIn(i)
		m := p.Machines[i]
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

	clitest.AnswerJSON(w, wire.Machines{Schema: wire.SchemaMachines, PlaneTime: *clitest.At("2026-01-02T03:04:09Z"), Machines: out})
}

func (p *Plane) resolve(w http.ResponseWriter, r *http.Request) {
	var req wire.ResolveRequest
	json.NewDecoder(r.Body).Decode(&req)
	out := wire.Resolved{Schema: wire.SchemaResolved}
	for i, m := range p.Machines {
		if slices.Contains(req.Words, m.ID) && !req.IncludeSigners {
			p.simulateCheckIn(i)
			out.Found = append(out.Found, wire.ResolvedWord{Word: m.ID, Machine: p.Machines[i]})
		}
	}
	clitest.AnswerJSON(w, out)
}

func (p *Plane) find(w http.ResponseWriter, id string) int {
	for i, m := range p.Machines {
		if m.ID == id {
			return i
		}
	}
	if d, ok := p.deleted[id]; ok {
		p.say(w, http.StatusGone, wire.ErrorDetail{Code: wire.CodeDeleted, Message: "deleted", DeletedMachine: &d})
	} else {
		p.say(w, http.StatusNotFound, wire.ErrorDetail{Code: wire.CodeNotFound, Message: "there is no machine " + id})
	}
	return -1
}

func (p *Plane) one(w http.ResponseWriter, r *http.Request) {
	if i := p.find(w, r.PathValue("id")); i >= 0 {
		p.simulateCheckIn(i)
		clitest.AnswerJSON(w, p.Machines[i])
	}
}

func (p *Plane) remove(w http.ResponseWriter, r *http.Request) {
	id := r.PathValue("id")
	i := p.find(w, id)
	if i < 0 {
		return
	}
	p.did("delete %s", id)
	d := wire.DeleteAnswer{Machine: id, Name: p.Machines[i].Name, At: *clitest.At("2026-01-02T03:04:05Z")}
	p.Machines = append(p.Machines[:i:i], p.Machines[i+1:]...)
	clitest.AnswerJSON(w, d)
}

func (p *Plane) edit(w http.ResponseWriter, r *http.Request) {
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
		p.Machines[i].Name = req.Name
	}

	maps.Copy(p.Machines[i].Labels, req.Set)

	for _, k := range req.RemoveKeys {
		delete(p.Machines[i].Labels, k)
	}
	clitest.AnswerJSON(w, p.Machines[i])
}

// ask stores a request to rotate, with a fixed time.
func (p *Plane) ask(w http.ResponseWriter, r *http.Request) {
	i := p.find(w, r.PathValue("id"))
	if i < 0 {
		return
	}

	var req wire.AskRequest
	json.NewDecoder(r.Body).Decode(&req)
	p.did("%s %s %g", req.Kind, p.Machines[i].ID, req.RotateOlderThanS)
	m, now := &p.Machines[i], clitest.At("2026-01-02T03:04:05Z")
	young := m.Credential.IssuedAt != nil && now.Sub(m.Credential.IssuedAt.Time).Seconds() < req.RotateOlderThanS
	if m.Requests.Rotate == nil && !young {
		m.Requests.Rotate = now
	}

	clitest.AnswerJSON(w, *m)
}

// simulateCheckIn simulates the next check-in of a machine. If the machine is present and was asked to rotate, it
// rotates.
func (p *Plane) simulateCheckIn(i int) {
	m := &p.Machines[i]
	diskFull := slices.ContainsFunc(m.Readiness.Blockers, func(b wire.Blocker) bool { return b.Code == "credential_unwritable" })
	if m.Requests.Rotate != nil && m.Presence == wire.Present && !diskFull {
		m.Requests.Rotate = nil
		m.Credential.Generation++
		m.Credential.IssuedAt = clitest.At("2026-01-02T03:05:00Z")
	}
}

func (p *Plane) auditLog(w http.ResponseWriter, r *http.Request) {
	a := wire.Audit{Schema: wire.SchemaAudit, Entries: []wire.AuditEntry{}, Head: wire.AuditHead{Hash: strings.Repeat("0", 64)}}
	for _, e := range p.Audit {
		a.Head = wire.AuditHead{Seq: e.Seq, Hash: e.Hash}
		if id := r.URL.Query().Get("machine"); id == "" || e.Subject == "machine:"+id {
			a.Entries = append(a.Entries, e)
		}
	}
	if p.Head != nil {
		a.Head = *p.Head
	}
	clitest.AnswerJSON(w, a)
}
