package api

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/gatetoken"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rotation"
)

// twoTokens is a gate that accepts versions 1 and 2. Version 1 is retiring.
func twoTokens(t testing.TB) (file string, g *gatetoken.Gate, old, fresh string) {
	t.Helper()
	file = filepath.Join(t.TempDir(), "gate")
	must(t, gatetoken.CreateFile(file, 1))
	must(t, gatetoken.CreateFile(file+".secondary", 2))
	g = gatetoken.New(file, "")
	f, err := g.ReadFiles()
	must(t, err)
	g.SetLoadedTokens(f)

	one, two := f.VersionDigests()
	s := rotation.State{Kind: wire.MaterialGate, CurrentVersion: 2, Digest: two.Digest, SecondaryVersion: 1, SecondaryDigest: one.Digest, HighestVersion: 2}
	g.ActivateVersions(s)
	return file, g, valueIn(t, file), valueIn(t, file+".secondary")
}

func valueIn(t testing.TB, file string) string {
	t.Helper()
	b, err := os.ReadFile(file)
	must(t, err)
	v, err := wire.ParseGateFile(string(b))
	must(t, err)
	return v.Value
}

// gatedWorld is a world with a gate at version 1. Its engine only runs when the
// test calls Pass.
func gatedWorld(t *testing.T) (w *world, e *rotation.Engine, old string) {
	t.Helper()
	w = newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	file := filepath.Join(t.TempDir(), "gate")
	must(t, gatetoken.CreateFile(file, 1))
	g := gatetoken.New(file, "")
	e = &rotation.Engine{SettingKind: wire.MaterialGate, Store: w.store, ReplicaID: "plane", QuietPeriod: w.api.CheckInPolicy.RotationQuietPeriod, Log: hclog.NewNullLogger(), Now: w.clock.Now,
		Material: gatetoken.SharedSetting{Gate: g, Store: w.store, TokenPool: gatetoken.FilePool(file + ".pool"), Log: hclog.NewNullLogger(),
			TestTokenRefused: func(ctx context.Context, v string) (bool, error) { return SelfTestGate(ctx, w.h, v, "") }}}
	e.Init()
	must(t, e.ReloadFromFiles(t.Context()))

	w.api = New(Config{
		Gate:          g,
		Store:         w.store,
		URL:           "https://plane.example",
		CheckInPolicy: w.api.CheckInPolicy,
		Version:       "1.0.0",
		Log:           hclog.NewNullLogger(),
		Now:           w.clock.Now,
	})

	w.api.RegisterRotation(e)
	w.h = w.api.Handler()
	return w, e, valueIn(t, file)
}

var running = `{"lifecycle":{"state":"running"}}`

func (w *world) through(token, bearer string, seq string) *httptest.ResponseRecorder {
	return w.do("POST", wire.PathCheckIn, bearer, running, wire.HeaderCheckIn, "instance=a; seq="+seq, wire.HeaderGate, token)
}

// The endpoints for machines require a gate token, except those that a machine needs in order to return after a long
// sleep. No other endpoint requires one. A refusal looks like every other 401.
func TestMachineRoutesRequireGateToken(t *testing.T) { // R22, R26
	w, _, old := gatedWorld(t)
	same := `{"error":{"code":"unauthorized"}}` + "\n"
	behind := 0
	for _, rt := range Routes {
		path := strings.NewReplacer("{id}", w.id, "{kind}", "gate", "{version}", "1", "{name}", "x", "{fingerprint}", "SHA256:x").Replace(rt.Path)
		bearer := w.creds["owner"]
		if rt.Caller.handlerAuthenticates() {
			bearer = w.creds["machine"]
		}

		rec := w.do(rt.Method, path, bearer, "", wire.HeaderCheckIn, "instance=a; seq=1")
		if !rt.Caller.needsGateToken() {
			if rt.Caller == Machine || rt.Caller == Enrolling {
				t.Errorf("%s %s is not behind the gate", rt.Method, rt.Path)
			}
			continue
		}

		behind++
		if rec.Code != http.StatusUnauthorized || rec.Body.String() != same {
			t.Errorf("%s %s without a token: %d %s", rt.Method, rt.Path, rec.Code, rec.Body)
		}

		// The gate refuses the request before it reads the body.
		if rec := w.do(rt.Method, path, bearer, strings.Repeat("x", 1<<20)); rec.Code != http.StatusUnauthorized {
			t.Errorf("%s %s with a large body: %d", rt.Method, rt.Path, rec.Code)
		}
	}

	if behind < 4 {
		t.Fatalf("%d routes stand behind the gate", behind)
	}

	for _, wrong := range []string{"", "x", old + "x", old[1:], strings.ToUpper(old), "1 " + old, w.key.Reveal(), strings.Repeat("x", 8000)} {
		if rec := w.through(wrong, w.creds["machine"], "1"); rec.Code != http.StatusUnauthorized || rec.Body.String() != same {
			t.Errorf("with a wrong token: %d %s", rec.Code, rec.Body)
		}
	}

	// A request with two gate headers must be refused, because a proxy may have checked only
	// one.
	r := httptest.NewRequest("POST", wire.PathCheckIn, strings.NewReader(running))
	r.Header[wire.HeaderGate] = []string{old, old}
	rec := httptest.NewRecorder()
	if w.h.ServeHTTP(rec, r); rec.Code != http.StatusUnauthorized {
		t.Errorf("with two headers: %d", rec.Code)
	}

	if rec := w.through(old, w.creds["machine"], "1"); rec.Code != http.StatusOK || strings.Contains(rec.Body.String(), "want") {
		t.Errorf("with the token: %d %s", rec.Code, rec.Body)
	}

	w.loginAs("owner") // one of the requests above was a logout
	var list wire.Machines
	if rec := w.do("GET", wire.PathMachines, w.creds["owner"], ""); json.Unmarshal(rec.Body.Bytes(), &list) != nil ||
		list.GateRefused == nil || list.GateRefused.Requests < 10 {
		t.Errorf("the list says %+v", list.GateRefused)
	}

	if n, since := w.api.Gate.Refusals.Recent(w.clock.Now(), time.Minute); n < 10 || since.IsZero() {
		t.Errorf("%d refusals were counted, since %v", n, since)
	}
}

func TestFetchMaterialWithoutGateToken(t *testing.T) { // R26
	w, _, old := gatedWorld(t)
	path := func(version string) string { return wire.PathMaterial + "/gate/" + version }
	rec := w.do("GET", path("1"), w.creds["machine"], "")

	var m wire.Material
	if rec.Code != http.StatusOK || json.Unmarshal(rec.Body.Bytes(), &m) != nil || m.Version != 1 || m.Value != old || m.Kind != wire.MaterialGate {
		t.Fatalf("fetching the gate token: got status %d, body %s; want status 200 and version 1", rec.Code, rec.Body)
	}

	for _, version := range []string{"0", "2", "7"} {
		rec = w.do("GET", path(version), w.creds["machine"], "")
		var e wire.Error
		if rec.Code != http.StatusNotFound || json.Unmarshal(rec.Body.Bytes(), &e) != nil ||
			e.Error.WantMaterialVersions[wire.MaterialGate] != 1 || strings.Contains(rec.Body.String(), old) {
			t.Errorf("version %s: %d %s", version, rec.Code, rec.Body)
		}
	}

	for _, p := range []string{path("x"), path("-1x"), wire.PathMaterial + "/other/1"} {
		if rec := w.do("GET", p, w.creds["machine"], ""); rec.Code != http.StatusNotFound || strings.Contains(rec.Body.String(), "want") {
			t.Errorf(`%s: GET request: got status %d, body %s; want status 404 and body without "want"`, p, rec.Code, rec.Body)
		}
	}

	for name, bearer := range map[string]string{
		"nobody":            "",
		"a person":          w.creds["owner"],
		"a token":           w.creds["token:all"],
		"another machine's": w.mine + "." + w.key.Reveal(),
	} {
		if rec := w.do("GET", path("1"), bearer, "", wire.HeaderGate, old); rec.Code != http.StatusUnauthorized || strings.Contains(rec.Body.String(), old) {
			t.Errorf("%s: GET request: got status %d, body %s; want status 401 and body without %q", name, rec.Code, rec.Body, old)
		}
	}

	if rec := w.do("DELETE", wire.PathMachines+"/"+w.id, w.creds["owner"], ""); rec.Code != http.StatusOK {
		t.Fatalf("DELETE request: got status %v, body %v; want status 200", rec.Code, rec.Body)
	}
	if rec := w.do("GET", path("1"), w.creds["machine"], ""); rec.Code != http.StatusGone {
		t.Errorf("a deleted machine: %d %s", rec.Code, rec.Body)
	}
}

func (w *world) rotation(action string, leave ...string) wire.MaterialRotation {
	w.t.Helper()
	b, err := json.Marshal(wire.RotationRequest{Action: action, LeaveBehind: leave})
	must(w.t, err)
	rec := w.do("POST", wire.PathRotations+"/gate", w.creds["owner"], string(b))
	var doc wire.MaterialRotation
	if rec.Code != http.StatusOK || json.Unmarshal(rec.Body.Bytes(), &doc) != nil {
		w.t.Fatalf("%s: rotation request: got status %d, body %s; want status 200 and JSON", action, rec.Code, rec.Body)
	}
	return doc
}

func (w *world) status() wire.MaterialRotation {
	w.t.Helper()
	rec := w.do("GET", wire.PathRotations+"/gate", w.creds["token:read"], "")
	var doc wire.MaterialRotation
	if rec.Code != http.StatusOK || json.Unmarshal(rec.Body.Bytes(), &doc) != nil {
		w.t.Fatalf("rotation status: got status %d, body %s; want status 200 and JSON", rec.Code, rec.Body)
	}
	return doc
}

// A machine and an unknown caller still use the old token. The rotation must not reach the step "narrow" until both
// are excluded with --leave. After that, the old token is refused.
func TestRotationWaitsForStragglersUntilExcluded(t *testing.T) { // R26
	w, e, old := gatedWorld(t)
	mine := w.mine
	w.through(old, w.creds["machine"], "1")
	if doc := w.status(); doc.State != wire.RotationIdle || doc.Version != 1 {
		t.Fatalf("status: got %+v, want doc.State = wire.RotationIdle and doc.Version = 1", doc)
	}

	w.rotation(wire.RotationStart)
	e.RunPass(t.Context())
	doc := w.status()
	if doc.Step != wire.StepRoll || doc.FromVersion != 1 || doc.ToVersion != 2 || doc.MachineCounts != (wire.RotationMachines{All: 2}) || len(doc.Stragglers) != 2 {
		t.Fatalf("status: got %+v, want a roll from 1 to 2 with both machines straggling", doc)
	}

	rec := w.through(old, w.creds["machine"], "2")
	if !strings.Contains(rec.Body.String(), `"want":{"gate":2}`) {
		t.Fatalf(`through: got %s, want body containing '"want":{"gate":2}'`, rec.Body)
	}

	fetched := w.do("GET", wire.PathMaterial+"/gate/2", w.creds["machine"], "")
	var m wire.Material
	must(t, json.Unmarshal(fetched.Body.Bytes(), &m))
	if rec = w.through(m.Value, w.creds["machine"], "3"); rec.Code != http.StatusOK || strings.Contains(rec.Body.String(), "want") {
		t.Fatalf(`through: got status %d, body %s; want status 200 and body without "want"`, rec.Code, rec.Body)
	}

	// Unknown callers use the old token at two paths.
	w.through(old, "", "1")
	w.do("POST", wire.PathEnroll, "", "{}", wire.HeaderGate, old)
	w.clock.Advance(10 * time.Minute)
	w.through(old, "x", "1")
	e.RunPass(t.Context())

	doc = w.status()
	if doc.Step != wire.StepRoll || doc.MachineCounts != (wire.RotationMachines{All: 2, Moved: 1}) || doc.OldVersionUses.Count != 4 {
		t.Fatalf("status: got %+v, want a roll with 1 of 2 machines moved and 4 uses", doc)
	}
	if len(doc.Stragglers) != 2 || doc.Stragglers[0].Machine != mine || doc.Stragglers[1].Endpoint != wire.PathCheckIn || doc.Stragglers[1].OldVersionUses != 2 {
		t.Fatalf("stragglers: got %+v, want the member's machine and 2 uses of the check-in route", doc.Stragglers)
	}

	if doc = w.rotation(wire.RotationLeave, mine); doc.MachineCounts.LeftBehind != 1 || !doc.Stragglers[0].LeftBehind {
		t.Fatalf("rotation(wire.RotationLeave, mine): got %+v, want doc.MachineCounts.LeftBehind = 1 and doc.Stragglers[0].LeftBehind = true", doc)
	}

	for range 3 { // the unknown caller continues to use the old token
		e.RunPass(t.Context())
		w.clock.Advance(time.Minute)
		w.through(old, "x", "1")
	}

	if e.RunPass(t.Context()); w.status().Step != wire.StepProve {
		t.Fatalf("rotation: got %+v, want the prove step", w.status())
	}

	w.rotation(wire.RotationLeave, wire.PathCheckIn)
	if e.RunPass(t.Context()); w.status().State != wire.RotationDone {
		t.Fatalf("rotation: got %+v, want it done", w.status())
	}

	if doc = w.status(); doc.Version != 2 || doc.RefusalProvedAt == nil || len(doc.LeaveBehind) != 2 {
		t.Fatalf("status: got %+v, want doc.Version = 2, doc.RefusalProvedAt set and 2 entries in doc.LeaveBehind", doc)
	}
	if rec := w.through(old, w.creds["machine"], "4"); rec.Code != http.StatusUnauthorized {
		t.Errorf("the retired token: %d", rec.Code)
	}
	if rec := w.through(m.Value, w.creds["machine"], "5"); rec.Code != http.StatusOK {
		t.Errorf("the new token: %d", rec.Code)
	}

	if got := w.audited("rotation."); strings.Join(got, " ") != "adopt start roll leave prove leave narrow proved done" {
		t.Errorf("the audit says %v", got)
	}
}

// audited returns the actions in the audit log that begin with a prefix.
func (w *world) audited(prefix string) (actions []string) {
	w.t.Helper()
	rec := w.do("GET", wire.PathAudit, w.creds["owner"], "")
	var doc wire.Audit
	must(w.t, json.Unmarshal(rec.Body.Bytes(), &doc))
	for _, e := range doc.Entries {
		if rest, ok := strings.CutPrefix(e.Action, prefix); ok {
			actions = append(actions, rest)
		}
	}
	return actions
}

func TestRotationRefusesMembersAndBadInput(t *testing.T) { // R8, R26
	w, _, _ := gatedWorld(t)
	for kind, want := range map[string]int{"nobody": 401, "member": 403, "token:read": 403, "token:rotate": 200, "owner": 200, "machine": 401} {
		if rec := w.do("POST", wire.PathRotations+"/gate", w.creds[kind], `{"action":"start"}`); rec.Code != want {
			t.Errorf("%s: POST request: got status %d, body %s; want status %v", kind, rec.Code, rec.Body, want)
		}
	}

	for body, want := range map[string]int{
		`{"action":"widen"}`: 400, `{}`: 400, `{"action":"leave"}`: 400, `{"action":"leave","leave":["web-1"]}`: 400,
		`{"action":"leave","leave":["/healthz"]}`: 400, `{"action":"leave","leave":["` + wire.NewMachineID() + `"]}`: 404,
		`{"action":"abort","leave":["` + w.id + `"]}`: 400, `{"action":"start","drill":true}`: 409, `{"action":"start","drill_s":5}`: 400,
		`{"action":"start","drill":true,"drill_s":1e9}`: 400, `{"action":"start","drill":true,"drill_s":-1}`: 400, `{"action":"start","to":"x"}`: 400,
		`{"action":"abort"}`: 200,
	} {
		if rec := w.do("POST", wire.PathRotations+"/gate", w.creds["owner"], body); rec.Code != want {
			t.Errorf("%s: POST request: got status %d, body %s; want status %v", body, rec.Code, rec.Body, want)
		}
	}

	open := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	if rec := open.do("POST", wire.PathRotations+"/gate", open.creds["owner"], `{"action":"start"}`); rec.Code != http.StatusConflict ||
		!strings.Contains(rec.Body.String(), "planed gate new") {
		t.Errorf("without a gate: %d %s", rec.Code, rec.Body)
	}

	if rec := w.do("GET", wire.PathRotations+"/nothing", w.creds["owner"], ""); rec.Code != http.StatusNotFound {
		t.Errorf("GET request: got status %d, body %s; want status 404", rec.Code, rec.Body)
	}
}

func TestAdmitReturnsGateToken(t *testing.T) { // R26
	w, e, old := gatedWorld(t)
	admit := func() *wire.CredentialGate {
		t.Helper()
		rec := w.do("POST", wire.PathMachines, w.creds["owner"],
			`{"installation_digest":"`+secret.New("").Digest().Hex()+`","credential_digest":"`+secret.New("").Digest().Hex()+`"}`)
		var a wire.AdmitAnswer
		if rec.Code != http.StatusOK || json.Unmarshal(rec.Body.Bytes(), &a) != nil {
			t.Fatalf("admission: got status %v, body %v; want status 200 and JSON", rec.Code, rec.Body)
		}
		return a.GateToken
	}

	if g := admit(); g == nil || g.Version != 1 || g.Value != old {
		t.Fatalf("admit: got %+v, want anything but nil, Version = 1 and Value = %v", g, old)
	}

	w.rotation(wire.RotationStart)
	if g := admit(); g.Version != 1 {
		t.Fatalf("while it widens: version %d", g.Version)
	}

	e.RunPass(t.Context())
	if g := admit(); g.Version != 2 || g.Value == old {
		t.Fatalf("while it rolls: version %d", g.Version)
	}
}

func TestPresentReportsOnlyGateRefusals(t *testing.T) { // R26
	w, _, old := gatedWorld(t)
	if refused, err := SelfTestGate(t.Context(), w.h, old, ""); refused || err != nil {
		t.Errorf(`Present(w.h, old, ""): got refused %v, error %v; want refused = false and no error`, refused, err)
	}

	if refused, err := SelfTestGate(t.Context(), w.h, "wrong", ""); !refused || err != nil {
		t.Errorf(`Present(w.h, "wrong", ""): got refused %v, error %v; want refused = true and no error`, refused, err)
	}
	if n, _ := w.api.Gate.Refusals.Recent(w.clock.Now(), time.Minute); n != 0 {
		t.Errorf("%d of the plane's own tries were counted", n)
	}

	for _, status := range []int{http.StatusServiceUnavailable, http.StatusOK, http.StatusInternalServerError} {
		h := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
		if _, err := SelfTestGate(t.Context(), h, old, ""); err == nil || errors.Is(err, errUnauthorized) {
			t.Errorf("status %d: %v", status, err)
		}
	}
}
