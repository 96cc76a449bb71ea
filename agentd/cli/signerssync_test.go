package cli

import (
	"crypto/ed25519"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/system/agentpath"
)

func TestHintForFormerKeyDoesNotLoop(t *testing.T) {
	key, err := ssh.NewPublicKey(make(ed25519.PublicKey, ed25519.PublicKeySize))
	if err != nil {
		t.Fatal(err)
	}

	for marker, want := range map[string]string{"other": "--authorized-keys", agentpath.SudoAccessMarkerFile: "yourself"} {
		data := t.TempDir()
		path := filepath.Join(data, "authorized_keys")
		if err := errors.Join(os.WriteFile(path, ssh.MarshalAuthorizedKey(key), 0o600), os.WriteFile(filepath.Join(data, marker), nil, 0o600)); err != nil {
			t.Fatal(err)
		}

		_, err := syncAuthorizedKeys(data, path, signerfile.TeamList{RemovedFingerprints: []string{ssh.FingerprintSHA256(key)}})
		if err == nil || !strings.Contains(fault.Of(err).Hint, want) {
			t.Errorf("%s: got %#v, want a hint with %q", marker, err, want)
		}
	}
}
