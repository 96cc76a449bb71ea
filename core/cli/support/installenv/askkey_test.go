package installenv

import (
	"crypto/ed25519"
	"io"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/ssh/hostkey"
)

func TestOnlyYesOrFingerprintConfirmsHostKey(t *testing.T) { // R2
	key, err := ssh.NewPublicKey(make(ed25519.PublicKey, ed25519.PublicKeySize))
	if err != nil {
		t.Fatal(err)
	}

	for input, want := range map[string]bool{
		"yes\n":                           true,
		ssh.FingerprintSHA256(key) + "\n": true,
		"SHA256:" + strings.Repeat("A", 43) + "\n": false,
		"no\nyes\n": false,
		"y\n":       false,
		"\n":        false,
		"":          false,
	} {
		c := &command.Call{Stdin: strings.NewReader(input), Stderr: command.NewText(io.Discard)}
		if got, err := HostKeyPrompt(c)(t.Context(), hostkey.SeenKey{Key: key}); got != want || err != nil {
			t.Errorf("%q: got %t, error %v", input, got, err)
		}
	}
}
