package server

import (
	"bytes"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/restoremark"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/gatetoken"
)

func TestStartEnablesChecksInAPI(t *testing.T) { // R26, R54, R55
	o := newPlane(t)
	o.GateTokenFile = filepath.Join(o.Dir, "gate")
	must(t, gatetoken.CreateFile(o.GateTokenFile, 1))
	o.RequireTouch = true
	o.CertificateLifetime = time.Hour
	must(t, restoremark.ForDataDir(o.Dir).Set(restoremark.State{SecretDigest: secret.New("fi_").Digest().Hex()}))

	a := startServer(t, o).api
	for name, enabled := range map[string]bool{
		"gate token":       a.Gate != nil,
		"touch":            a.RequireTouch,
		"certificate life": a.CertificateLifetime == time.Hour,
		"restore lock":     errors.Is(a.RestoreMark.CheckKeyAdmitted(""), restoremark.ErrRestored),
		"receipts":         a.RollbackDetector != nil && len(a.RollbackDetector.ReceiptMACKey) >= 16,
		"URL":              a.RotatableURL != nil,
		"roots":            a.TrustRoots != nil,
	} {
		if !enabled {
			t.Errorf("%s: not enabled", name)
		}
	}
}

func TestReceiptKeyIsUniqueAndSurvivesRestart(t *testing.T) { // R55
	keyIn := func(dir string) string { return string((&Server{opts: &Options{Dir: dir}}).receiptKey()) }
	dir := t.TempDir()
	first := keyIn(dir)
	if keyIn(dir) != first {
		t.Error("a restart changes the key")
	}
	if keyIn(t.TempDir()) == first {
		t.Error("two planes have the same key")
	}

	must(t, os.Truncate(filepath.Join(dir, datadir.FileReceiptKey), 0))
	if keyIn(dir) == "" {
		t.Error("an empty key is accepted")
	}
}

func TestHTTPErrorsContainNoAddresses(t *testing.T) { // R18
	o := newPlane(t)
	file, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	t.Cleanup(func() { file.Close() })

	o.Log = hclog.New(&hclog.LoggerOptions{Output: file, Level: hclog.Debug})
	p := runPlane(t, o)
	for _, server := range []*http.Server{p.publicServer, p.mtlsServer, p.metricsServer} {
		server.ErrorLog.Print("http: TLS handshake error from 192.0.2.7:4711: EOF")
	}

	text, err := os.ReadFile(file.Name())
	must(t, err)
	if bytes.Count(text, []byte("error from [address]")) != 3 {
		t.Errorf("want three redacted lines, got:\n%s", text)
	}
}

func TestDataDirectoryIsPrivate(t *testing.T) { // R8
	o := newPlane(t)
	startServer(t, o)
	for _, name := range []string{".", "root.key", "intermediate.key", "owner.invite", datadir.FileStore, datadir.FileReceiptKey, datadir.FileSocket} {
		info, err := os.Stat(filepath.Join(o.Dir, name))
		must(t, err)
		if info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v", name, info.Mode())
		}
	}
}

func TestMoveRequiresStatementForThisPlane(t *testing.T) { // R26
	o := newPlane(t)
	s := startServer(t, o)
	for plane, want := range map[string]bool{o.Plane.URL: true, "https://other.example": false} {
		if err := s.urlSetting.CheckRotation(&wire.MaterialStatement{PlaneURLs: []string{plane}, NewURL: "https://new.example"}); (err == nil) != want {
			t.Errorf("%s: got %v", plane, err)
		}
	}
}
