//go:build integration

package cli_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
)

// begins returns a signed request that starts a move of the plane to another URL.
func begins(t *testing.T, key ssh.Signer, namespace string, st wire.MaterialStatement) wire.RotationRequest {
	t.Helper()
	b, err := json.Marshal(st)
	if err != nil {
		t.Fatal(err)
	}
	sig, err := artifact.Sign(b, key, namespace)
	if err != nil {
		t.Fatal(err)
	}
	return wire.RotationRequest{Action: wire.RotationStart, Statement: string(b), Signature: string(sig)}
}

func (p *plane) moves(version int64, url string) wire.MaterialStatement {
	return wire.MaterialStatement{Schema: wire.SchemaStatement, Kind: wire.MaterialURL, Version: version, PlaneURLs: []string{p.url}, NewURL: url,
		SignedAt: wire.HashedTime{Time: time.Now().UTC().Truncate(time.Second)}}
}

func refusedWith(t *testing.T, err error, code, words string) {
	t.Helper()
	f, ok := errors.AsType[*fault.Error](err)
	if !ok || f.Code != code || !strings.Contains(f.Error(), words) {
		t.Errorf("%v, not %s: %s", err, code, words)
	}
}

// The plane refuses statements that machines would not accept, so that the person
// sees the mistake at once.
func TestInvalidStatementsAreRefused(t *testing.T) { // R26, R37
	t.Parallel()
	p := newPlane(t, "--test-floor", "100ms", "--check-interval", "500ms")
	key := newKey(t)
	c, err := p.login(key, p.invite)
	if err != nil {
		t.Fatal(err)
	}

	member := newKey(t)
	inv, err := c.Invite(t.Context(), wire.PersonRequest{Name: "mo", Role: wire.RoleMember})
	if err != nil {
		t.Fatal(err)
	}

	if _, err := p.login(member, inv.InvitationSecret); err != nil {
		t.Fatal(err)
	}

	to := "https://127.0.0.1:1"
	other := p.moves(2, to)
	other.PlaneURLs = []string{"https://other.example"}
	spelled := p.moves(2, "https://ELSEWHERE.example")
	cut := begins(t, key, wire.NamespaceMaterial, p.moves(2, to))
	cut.Statement = cut.Statement[:len(cut.Statement)-1]
	roots := p.moves(2, "")
	roots.Kind, roots.RootsPEM = wire.MaterialTrust, p.roots

	for name, try := range map[string]struct {
		req         wire.RotationRequest
		code, words string
	}{
		"unsigned":          {wire.RotationRequest{Action: wire.RotationStart}, wire.CodeBadRequest, "signed statement"},
		"nobody's key":      {begins(t, newKey(t), wire.NamespaceMaterial, p.moves(2, to)), wire.CodeConflict, "does not belong to any user"},
		"a member's key":    {begins(t, member, wire.NamespaceMaterial, p.moves(2, to)), wire.CodeConflict, "mo, who is not an owner"},
		"login's namespace": {begins(t, key, wire.NamespaceLogin, p.moves(2, to)), wire.CodeBadRequest, "signature"},
		"another plane's":   {begins(t, key, wire.NamespaceMaterial, other), wire.CodeConflict, "does not list"},
		"a later version":   {begins(t, key, wire.NamespaceMaterial, p.moves(3, to)), wire.CodeConflict, "the next version is 2"},
		"an old version":    {begins(t, key, wire.NamespaceMaterial, p.moves(1, to)), wire.CodeConflict, "the next version is 2"},
		"plain http":        {begins(t, key, wire.NamespaceMaterial, p.moves(2, "http://127.0.0.1:1")), wire.CodeBadRequest, "https"},
		"other spelling":    {begins(t, key, wire.NamespaceMaterial, spelled), wire.CodeBadRequest, "lower case"},
		"the same URL":      {begins(t, key, wire.NamespaceMaterial, p.moves(2, p.url)), wire.CodeConflict, "already"},
		"about the roots":   {begins(t, key, wire.NamespaceMaterial, roots), wire.CodeBadRequest, "for the trust setting"},
		"cut":               {cut, wire.CodeBadRequest, "not a valid statement"},
		"a drill":           {wire.RotationRequest{Action: wire.RotationStart, Drill: true}, wire.CodeBadRequest, "cannot be rotated in a drill"},
	} {
		_, err := c.UpdateRotation(t.Context(), wire.MaterialURL, try.req)
		t.Run(name, func(t *testing.T) { refusedWith(t, err, try.code, try.words) })
	}

	if r, err := c.MaterialRotation(t.Context(), wire.MaterialURL); err != nil ||
		r.State != wire.RotationIdle || r.NextVersion != 2 || r.Value != p.url || len(r.PlaneURLs) != 1 {
		t.Fatalf("MaterialRotation: got %+v, error %v; want an idle rotation at the original URL, with 2 as the next version", r, err)
	}
}

// After a restore, machines can have a higher statement version than the plane knows. The next statement must have an
// even higher version, or these machines would refuse it.
func TestNextStatementIsAboveVersionsOfMachines(t *testing.T) { // R26
	t.Parallel()
	p := newPlane(t, "--test-floor", "100ms", "--check-interval", "500ms")
	key := newKey(t)
	c, err := p.login(key, p.invite)
	if err != nil {
		t.Fatal(err)
	}

	reports := func(name, have string) {
		t.Helper()
		b := p.newBox()
		b.admit(c, name)
		body := `{"lifecycle":{"state":"running","reason":null},"readiness":null,"have":{"url":` + have + `}}`
		if status, _, err := b.post(wire.PathCheckIn, b.secret, body); err != nil || status != http.StatusOK {
			t.Fatalf("request to PathCheckIn: got status %v, error %v; want status 200 and no error", status, err)
		}
	}

	next := func() int64 {
		t.Helper()
		r, err := c.MaterialRotation(t.Context(), wire.MaterialURL)
		if err != nil {
			t.Fatal(err)
		}
		return r.NextVersion
	}

	reports("box", "40")
	if n := next(); n != 41 {
		t.Fatalf("the next version is %d, want 41", n)
	}

	to := "https://127.0.0.1:1"
	_, err = c.UpdateRotation(t.Context(), wire.MaterialURL, begins(t, key, wire.NamespaceMaterial, p.moves(42, to)))
	refusedWith(t, err, wire.CodeConflict, "the next version is 41")

	r, err := c.UpdateRotation(t.Context(), wire.MaterialURL, begins(t, key, wire.NamespaceMaterial, p.moves(41, to)))
	if err != nil || r.ToVersion != 41 || r.NextVersion != 42 {
		t.Fatalf("UpdateRotation: got %+v, error %v; want ToVersion = 41, NextVersion = 42 and no error", r, err)
	}

	// A machine can report any version, but fleet must still be able to sign the next one.
	reports("liar", "2147483647")
	if n := next(); n < 42 || n > wire.MaxStatementVersion(time.Now()) {
		t.Errorf("the next version is %d", n)
	}
}

// After each kill, the plane continues at the same step and gives the same answers
// at both URLs.
func TestURLRotationSurvivesKillAtEveryStep(t *testing.T) { // R26
	t.Parallel()
	p := newPlane(t, "--test-floor", "100ms", "--check-interval", "500ms")
	key := newKey(t)
	c, err := p.login(key, p.invite)
	if err != nil {
		t.Fatal(err)
	}

	b := p.newBox()
	b.admit(c, "box")
	old, to := p.url, strings.Replace(p.url, "localhost", "127.0.0.1", 1) // two names for the same address
	token := c

	state := func() (r wire.MaterialRotation) {
		t.Helper()
		var err error
		p.until("the plane answers", func() bool {
			r, err = token.MaterialRotation(t.Context(), wire.MaterialURL)
			return err == nil
		})
		return r
	}

	again := func() {
		p.kill()
		p.start()
	}

	checkIn := func(url string, have int64) (int, wire.CheckAnswer) {
		t.Helper()
		p.url = url
		defer func() { p.url = old }()

		body := `{"lifecycle":{"state":"running","reason":null},"readiness":null}`
		if have > 0 {
			body = `{"lifecycle":{"state":"running","reason":null},"readiness":null,"have":{"url":2}}`
		}

		status, answer, err := b.post(wire.PathCheckIn, b.secret, body)
		if err != nil {
			t.Fatal(err)
		}

		var a wire.CheckAnswer
		if status == http.StatusOK {
			if err := json.Unmarshal(answer, &a); err != nil {
				t.Fatal(err)
			}
		}

		return status, a
	}

	if status, a := checkIn(old, 0); status != http.StatusOK || len(a.WantMaterialVersions) != 0 {
		t.Fatalf("checkIn(old, 0): got status %v, %+v; want status 200 and empty WantMaterialVersions", status, a)
	}

	req := begins(t, key, wire.NamespaceMaterial, p.moves(2, to))
	if _, err := c.UpdateRotation(t.Context(), wire.MaterialURL, req); err != nil {
		t.Fatal(err)
	}

	again()
	if r := state(); r.Step != wire.StepWiden || !strings.Contains(r.WaitingFor, to) {
		t.Fatalf("state: got %+v, want Step = wire.StepWiden and WaitingFor containing %q", r, to)
	}

	if _, a := checkIn(old, 0); a.WantMaterialVersions[wire.MaterialURL] != 0 {
		t.Fatal("machines are sent to a URL that no person has reached")
	}

	there := p.at(to, c)
	p.until("the plane noticed the owner at the new URL", func() bool {
		if _, err := there.MaterialRotation(t.Context(), wire.MaterialURL); err != nil {
			t.Fatal(err)
		}
		return state().Step == wire.StepRoll
	})

	again()
	if status, a := checkIn(old, 0); status != http.StatusOK || a.WantMaterialVersions[wire.MaterialURL] != 2 {
		t.Fatalf("checkIn(old, 0): got status %v, %+v; want status 200 and a.WantMaterialVersions[wire.MaterialURL] = 2", status, a)
	}

	if r := state(); len(r.Stragglers) != 1 || r.Stragglers[0].Name != "box" || r.Stragglers[0].Version != 0 {
		t.Fatalf(`state: got %+v, want 1 entry in Stragglers, r.Stragglers[0].Name = "box" and r.Stragglers[0].Version = 0`, r)
	}
	if status, a := checkIn(to, 2); status != http.StatusOK || a.WantMaterialVersions[wire.MaterialURL] != 0 {
		t.Fatalf("checkIn(to, 2): got status %v, %+v; want status 200 and a.WantMaterialVersions[wire.MaterialURL] = 0", status, a)
	}

	p.until("the step is prove", func() bool { checkIn(to, 2); return state().Step != wire.StepRoll })
	again()
	p.until("the rotation is done", func() bool { checkIn(to, 2); return state().State == wire.RotationDone })
	again()
	if r := state(); r.Version != 2 || r.Value != to || len(r.PlaneURLs) != 2 {
		t.Fatalf("state: got %+v, want Version = 2, Value = %v and 2 PlaneURLs", r, to)
	}

	// A machine that slept through the rotation is refused at the old URL, but can still fetch the new URL from
	// there.
	if status, _ := checkIn(old, 0); status != http.StatusUnauthorized {
		t.Fatalf("checkIn(old, 0): got status %v, want status 401", status)
	}

	m, want := b.material(old, wire.MaterialURL, 0)
	if m != nil || want != 2 {
		t.Fatalf("URL statement: got %v, want %v; want none, and version 2 requested", m, want)
	}

	if m, _ = b.material(old, wire.MaterialURL, 2); m == nil || m.Value != req.Statement || m.Signature != req.Signature {
		t.Fatalf("material(old, wire.MaterialURL, 2): got %+v, want anything but nil, Value = %v and Signature = %v", m, req.Statement, req.Signature)
	}

	// People can log in at both URLs.
	for _, url := range []string{old, to} {
		p.url = url
		if _, err := p.login(key, ""); err != nil {
			t.Errorf(`login(key, "") failed: url %v, %v`, url, err)
		}
	}
	p.url = old
}

// at returns a client with the same session at another URL.
func (p *plane) at(url string, c *planeclient.Client) *planeclient.Client {
	p.t.Helper()
	there, err := c.WithURL(url)
	if err != nil {
		p.t.Fatal(err)
	}
	return there
}

// material fetches the given version of signed material. If that version is not available, it returns nil and the
// current version number.
func (b *box) material(url, kind string, version int64) (*wire.Material, int64) {
	b.p.t.Helper()
	req, err := http.NewRequestWithContext(b.p.t.Context(), "GET", url+wire.PathMaterial+"/"+kind+"/"+string(rune('0'+version)), nil)
	if err != nil {
		b.p.t.Fatal(err)
	}

	req.Header.Set("Authorization", "Bearer "+b.id+"."+b.secret.Reveal())
	resp, err := b.http.Do(req)
	if err != nil {
		b.p.t.Fatal(err)
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		var e wire.Error
		if err := json.NewDecoder(resp.Body).Decode(&e); err != nil {
			b.p.t.Fatal(err)
		}
		return nil, e.Error.WantMaterialVersions[kind]
	}

	var m wire.Material
	if err := json.NewDecoder(resp.Body).Decode(&m); err != nil {
		b.p.t.Fatal(err)
	}

	return &m, 0
}
