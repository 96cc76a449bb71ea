package join

import (
	"bytes"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func FuzzOpenRequest(f *testing.F) { // R7
	key := NewImageKey()
	image, _ := key.Verifier()
	machine, _ := NewOneTimeKeys()
	own, _ := machine.Public()
	longest := SanitizeHardwareText(strings.Repeat("x", 200))
	r := ApprovalRequest{secret.New("").Digest(), secret.New("").Digest(), own, longest, longest}

	sealed, err := key.SignAndSealRequest(r)
	if err != nil || len(sealed) > wire.MaxSealedImageRequest || bytes.Contains(sealed, []byte(own.AudienceKey.Audience)) {
		f.Fatalf("the plane would get %d bytes, %q: %v", len(sealed), sealed, err)
	}

	if got, err := image.OpenAndVerifyRequest(sealed); got != r {
		f.Fatalf("a member gets %v: %v", got, err)
	}

	byReaderOfRecord, _ := ImageKey{SealSecret: key.SealSecret, SigningSeed: secret.New("")}.SignAndSealRequest(r)
	byOtherImage, _ := NewImageKey().SignAndSealRequest(r)
	f.Add(byReaderOfRecord)
	f.Add(byOtherImage)
	f.Add(sealed[:40])
	f.Fuzz(func(t *testing.T, sealed []byte) {
		if _, err := image.OpenAndVerifyRequest(sealed); err == nil {
			t.Error("a request without the image's signature is accepted")
		}
	})
}

func FuzzParseImageKey(f *testing.F) {
	key := NewImageKey()
	if got, err := ParseImageKey(key.Encode()); err != nil || !bytes.Equal(got.Encode(), key.Encode()) {
		f.Fatalf("the key does not survive its file: %v", err)
	}

	f.Add(key.Encode())
	f.Add(key.Encode()[:70])
	f.Fuzz(func(t *testing.T, file []byte) {
		key, err := ParseImageKey(file)
		if err != nil {
			return
		}
		if _, err := key.Verifier(); err != nil {
			t.Errorf("an accepted key is unusable: %v", err)
		}
	})
}

func TestDescriptionHasNoControlCharacters(t *testing.T) {
	if got := SanitizeHardwareText(" Till\x1b[2J\u202e 7\x00\n"); got != "Till [2J 7" {
		t.Errorf("got %q", got)
	}
}
