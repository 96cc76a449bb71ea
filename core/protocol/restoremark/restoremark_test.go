package restoremark

import (
	"crypto/ed25519"
	"errors"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/secret"
)

func TestRestoredServerTrustsOnlyHolderOfInvitation(t *testing.T) { // R54
	key, err := ssh.NewPublicKey(make(ed25519.PublicKey, ed25519.PublicKeySize))
	if err != nil {
		t.Fatal(err)
	}

	m, invitation := ForDataDir(t.TempDir()), secret.New("fi_")
	expect := func(what string, got, want error) {
		t.Helper()
		if !errors.Is(got, want) {
			t.Errorf("%s: got %v, want %v", what, got, want)
		}
	}

	expect("before the restore", m.CheckKeyAdmitted("other"), nil)
	expect("restore", m.Set(State{SecretDigest: invitation.Digest().Hex()}), nil)
	_, err = m.AdmitKey(secret.New("fi_"), key)
	expect("wrong invitation", err, ErrWrongSecret)
	expect("key after a wrong invitation", m.CheckKeyAdmitted(ssh.FingerprintSHA256(key)), ErrRestored)
	_, err = m.AdmitKey(invitation, key)
	expect("invitation", err, nil)
	expect("holder's key", m.CheckKeyAdmitted(ssh.FingerprintSHA256(key)), nil)
	expect("other key", m.CheckKeyAdmitted("other"), ErrRestored)
}
