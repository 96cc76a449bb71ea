package people_test

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestLoginNamesOtherOwnerOfKey(t *testing.T) {
	_, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	block, err := ssh.MarshalPrivateKey(private, "")
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	if err := os.WriteFile(dir+"/key", pem.EncodeToMemory(block), 0o600); err != nil {
		t.Fatal(err)
	}

	until := wire.Time{Time: time.Now().Add(time.Hour)}
	mux := http.NewServeMux()
	answer := func(path string, v any) {
		mux.HandleFunc("POST "+path, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
			json.NewEncoder(w).Encode(v)
		})
	}

	answer(wire.PathChallenge, wire.ChallengeAnswer{Nonce: "n1", ExpiresAt: until})
	answer(wire.PathLogin, wire.LoginAnswer{SessionToken: "fs_y", Person: "mo", Role: wire.RoleMember, ExpiresAt: until})
	srv := httptest.NewTLSServer(mux)
	defer srv.Close()

	getenv := func(k string) string { return map[string]string{"HOME": dir}[k] }
	roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: srv.Certificate().Raw})
	if _, err := localstate.DirsOf(getenv).SaveLogin(t.Context(), srv.URL, string(roots),
		"SHA256:other", wire.LoginAnswer{SessionToken: "fs_x", Person: "dana", ExpiresAt: until}); err != nil {
		t.Fatal(err)
	}

	for _, warns := range []bool{true, false} { // only the first login switches from dana to mo, so only it warns
		var out, errOut bytes.Buffer
		exit := cli.Main([]string{"fleet", "login", "--key", dir + "/key"}, command.IO{
			Stdin:  strings.NewReader(""),
			Stdout: &out,
			Stderr: &errOut,
			Getenv: getenv,
		}, installenv.Build{Version: "1"})
		if exit != 0 || strings.Contains(errOut.String(), "this key belongs to mo, but your last login here was as dana") != warns {
			t.Errorf("exit %d, want a warning: %t\n%s%s", exit, warns, &out, &errOut)
		}
	}
}
