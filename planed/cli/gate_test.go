//go:build integration

package cli_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

// valueOf reads a gate file.
func valueOf(t *testing.T, file string) wire.CredentialGate {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	g, err := wire.ParseGateFile(string(b))
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// knock sends a check-in that has a gate token but no other headers, and returns the HTTP status. The check-in is
// malformed, so 400 means that the gate accepted the token. 401 means that the gate refused it.
func (p *plane) knock(token string) int {
	p.t.Helper()
	req, err := http.NewRequestWithContext(p.t.Context(), http.MethodPost, p.url+wire.PathCheckIn, strings.NewReader("{}"))
	if err != nil {
		p.t.Fatal(err)
	}

	req.Header.Set(wire.HeaderGate, token)
	resp, err := p.machineHTTP().Do(req)
	if err != nil {
		p.t.Fatal(err)
	}

	resp.Body.Close()
	return resp.StatusCode
}

func (p *plane) hup() {
	p.t.Helper()
	if err := p.cmd.Process.Signal(syscall.SIGHUP); err != nil {
		p.t.Fatal(err)
	}
}

func TestGateNewCreatesPrivateFileOnce(t *testing.T) { // R26
	t.Parallel()
	file := filepath.Join(t.TempDir(), "gate")
	out, _, exit := planed(t, "gate", "new", file, "--version", "7", "--json")

	var doc struct {
		Schema  string
		Version int64
	}
	if exit != 0 || json.Unmarshal([]byte(out), &doc) != nil || doc.Schema != "fleet.gate-file/v1" || doc.Version != 7 {
		t.Fatalf("planed gate new: got exit %v, output %v; want exit 0 and a gate file document of version 7", exit, out)
	}

	g := valueOf(t, file)
	if st, err := os.Stat(file); err != nil || st.Mode().Perm() != 0o600 || g.Version != 7 || len(g.Value) < 43 || strings.Contains(out, g.Value) {
		t.Fatalf("gate file: got mode %v, error %v, Version %v; want mode 0600, version 7 and a long token that is not printed", st.Mode(), err, g.Version)
	}

	if _, errOut, exit := planed(t, "gate", "new", file); exit != 1 || !strings.Contains(errOut, "already exists") {
		t.Errorf(`planed gate new: got exit %v, stderr %q; want exit 1 and stderr containing "already exists"`, exit, errOut)
	}
	if _, errOut, exit := planed(t, "gate", "new", file+"2", "--version", "0"); exit != 2 {
		t.Errorf("planed gate new: got exit %v, stderr %q; want exit 2", exit, errOut)
	}
	if valueOf(t, file) != g {
		t.Error("the file was replaced")
	}
}

func TestSecondGateTokenNeedsVersion(t *testing.T) { // R26
	t.Parallel()
	dir := t.TempDir()
	succeed(t, os.WriteFile(dir+"/notes", []byte("1 line\n"), 0o600))
	mustPlaned(t, "gate", "new", dir+"/gate.token")
	if got := valueOf(t, dir+"/gate.token").Version; got != 1 {
		t.Errorf("the first token: got version %d, want 1", got)
	}

	if _, errOut, exit := planed(t, "gate", "new", dir+"/gate.new"); exit != 2 || !strings.Contains(errOut, "fleet rotate gate --status") {
		t.Errorf("a second token: got exit %v, stderr %q; want exit 2 and a hint with fleet rotate gate --status", exit, errOut)
	}
	mustPlaned(t, "gate", "new", dir+"/gate.new", "--version", "2")
}

func TestServeRefusesUnusableGateToken(t *testing.T) { // R24, R26
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "gate")
	p := initPlane(t, filepath.Join(dir, "data"))
	serve := []string{"serve", "--data", p.dir, "--listen", "127.0.0.1:0", "--gate-token-file", file}

	refused := func(words string, args ...string) {
		t.Helper()
		_, errOut, exit := planed(t, args...)
		if exit == 0 || !strings.Contains(errOut, words) {
			t.Errorf("exit %d: %s", exit, errOut)
		}
	}

	refused("no such file", serve...)
	for content, words := range map[string]string{"": "empty", "\n\n": "empty", "1": "one line", "x y": "not a positive number", "1 short": "16 to 256"} {
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		refused(words, serve...)
	}

	os.Remove(file)
	planed(t, "gate", "new", file)
	os.Chmod(file, 0o644)
	refused("0644", serve...)
	os.Chmod(file, 0o600)
	if err := os.WriteFile(file+".other", []byte("nonsense"), 0o600); err != nil {
		t.Fatal(err)
	}

	refused("one line", append(serve, "--gate-token-secondary-file", file+".other")...)
	refused("requires --gate-token-file", "serve", "--data", p.dir, "--gate-token-secondary-file", file)
}

// If a file cannot be used, the previous tokens stay in use. A token with a version
// above all previous ones takes effect at once. A retired version is never accepted
// again.
func TestSIGHUPReloadsGateToken(t *testing.T) { // R26
	t.Parallel()
	file := filepath.Join(t.TempDir(), "gate")
	planed(t, "gate", "new", file)
	first := valueOf(t, file)

	p := newPlane(t, "--gate-token-file", file)
	if a, b := p.knock(first.Value), p.knock(first.Value+"x"); a != 400 || b != 401 {
		t.Fatalf("statuses for the two tokens: got %v, %v; want 400 and 401", a, b)
	}

	logged := func(words string, n int) {
		t.Helper()
		p.until(words, func() bool { return strings.Count(p.log.String(), words) >= n })
	}

	if err := os.WriteFile(file, []byte("torn"), 0o600); err != nil {
		t.Fatal(err)
	}

	p.hup()
	logged("cannot reload rotated material", 1)
	if got := p.knock(first.Value); got != 400 {
		t.Errorf("the token in use gets %d", got)
	}

	// The token leaked, so a person replaces it by hand.
	os.Remove(file)
	planed(t, "gate", "new", file, "--version", "2")
	second := valueOf(t, file)
	p.hup()
	p.until("the new token is accepted", func() bool { return p.knock(second.Value) == 400 })
	if got := p.knock(first.Value); got != 401 {
		t.Errorf("the previous token gets %d", got)
	}

	// Simulate an outdated deployment that writes the first token back to the file.
	if err := os.WriteFile(file, []byte(first.FileContent()), 0o600); err != nil {
		t.Fatal(err)
	}

	p.hup()
	logged("the gate token file was reverted", 1)
	if a, b := p.knock(second.Value), p.knock(first.Value); a != 400 || b != 401 {
		t.Errorf("statuses for the two tokens: got %v, %v; want 400 and 401", a, b)
	}

	if code := p.term(); code != 0 {
		t.Fatalf("term: got %v, want 0", code)
	}
	if valueOf(t, file) != second {
		t.Error("the file was not repaired")
	}

	// Without its own copy of the current token, the plane must not fall back to the retired one.
	if err := errors.Join(os.WriteFile(file, []byte(first.FileContent()), 0o600), os.Remove(filepath.Join(p.dir, "gate.pool"))); err != nil {
		t.Fatal(err)
	}

	_, errOut, exit := planed(t, "serve", "--data", p.dir, "--listen", "127.0.0.1:0", "--gate-token-file", file)
	if exit == 0 || !strings.Contains(errOut, "was retired") || !strings.Contains(errOut, "gate new --version 3") {
		t.Errorf("exit %d: %s", exit, errOut)
	}

	if log := p.log.String() + errOut; strings.Contains(log, first.Value) || strings.Contains(log, second.Value) {
		t.Error("the log contains a token")
	}
}

func TestStatusShowsGateRefusals(t *testing.T) { // R22
	t.Parallel()
	file := filepath.Join(t.TempDir(), "gate")
	planed(t, "gate", "new", file)
	p := newPlane(t, "--gate-token-file", file)
	out, _, exit := planed(t, "status", "--data", p.dir)
	if exit != 0 || !strings.Contains(out, "version 1") || strings.Contains(out, "gate_refused") {
		t.Fatalf(`planed status: got exit %v, stdout %q; want exit 0, stdout containing "version 1" and without "gate_refused"`, exit, out)
	}

	p.knock("fg_wrong")
	if out, _, _ = planed(t, "status", "--data", p.dir); !strings.Contains(out, "1 requests since") {
		t.Errorf(`planed status: got stdout %q, want text containing "1 requests since"`, out)
	}
}
