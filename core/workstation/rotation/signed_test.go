package rotation

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// To abort a rotation, fleet signs the previous URL or roots, which the plane reports. A compromised plane must not
// get other values signed that way.
func TestAbortSignsOnlyWhatFleetUses(t *testing.T) { // R26
	server := httptest.NewTLSServer(http.NotFoundHandler()) // only its URL and certificate are used
	defer server.Close()

	roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	env := map[string]string{"HOME": t.TempDir()}
	dirs := localstate.DirsOf(func(name string) string { return env[name] })
	known, err := dirs.SaveLogin(t.Context(), server.URL, string(roots), "SHA256:abc", wire.LoginAnswer{SessionToken: "fs_session", Person: "dana"})
	if err != nil {
		t.Fatal(err)
	}

	for material, from := range map[string]string{
		wire.MaterialURL:   "https://elsewhere.example",
		wire.MaterialTrust: strings.Repeat(known.RootsPEM()+"\n", 2),
	} {
		s := &signedRotator{material: material, Plane: known}
		var req wire.RotationRequest
		err := s.prepareAbort(t.Context(), func() (wire.MaterialRotation, error) {
			return wire.MaterialRotation{State: wire.RotationRunning, Step: wire.StepRoll, FromValue: from, NextVersion: 3, PlaneURLs: []string{known.URL()}}, nil
		}, &req)
		if f := fault.Of(err); f == nil || f.Code != wire.CodeConflict || req.Signature != "" {
			t.Errorf("%s: abort: got %v, want a fault with code wire.CodeConflict and empty req.Signature", material, err)
		}
	}
}
