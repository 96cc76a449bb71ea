package recoverykey

import (
	"strings"
	"testing"

	"filippo.io/age"
)

func newKey(t testing.TB) Key {
	key, err := New("sha256:00")
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func TestRecoveryKeySurvivesPasswordManager(t *testing.T) {
	key := newKey(t)
	for _, lineEnd := range []string{"\n", "\r\n", " "} {
		if got, err := Parse([]byte("\ufeff" + strings.ReplaceAll(key.FileContent().Reveal(), "\n", lineEnd))); got != key {
			t.Errorf("%q: Parse: got %v, want %v", lineEnd, err, key)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(newKey(f).FileContent().Reveal()))
	f.Fuzz(func(t *testing.T, text []byte) {
		key, err := Parse(text)
		if err != nil {
			return
		}
		//lint:ignore SA1019 released programs accept only X25519 keys
		if _, err := age.ParseX25519Recipient(key.AgeRecipient); err != nil {
			t.Errorf("got the recipient %q: %v", key.AgeRecipient, err)
		}
	})
}
