package join

import (
	"bytes"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func FuzzOpenKeys(f *testing.F) { // R7
	oneTime, _ := NewOneTimeKeys()
	entry, _ := oneTime.Public()
	machine, _ := NewOneTimeKeys()
	own, _ := machine.Public()
	sealed, err := oneTime.SignAndSealKeys("m_1", own)
	if err != nil || len(sealed) > wire.MaxSealedAudienceKey || bytes.Contains(sealed, []byte(own.AudienceKey.Audience)) {
		f.Fatalf("the plane would get %q: %v", sealed, err)
	}

	if got, err := entry.OpenAndVerifyKeys("m_1", sealed); got != own {
		f.Fatalf("a member gets %v: %v", got, err)
	}
	if _, err := entry.OpenAndVerifyKeys("m_2", sealed); err == nil {
		f.Error("the keys are valid for another machine")
	}

	readerOfEntry := OneTimeKeys{Audience: oneTime.Audience, SigningSeed: secret.New("")}
	forged, _ := readerOfEntry.SignAndSealKeys("m_1", own)
	f.Add(forged)
	f.Add(sealed[:40])
	f.Fuzz(func(t *testing.T, sealed []byte) {
		if _, err := entry.OpenAndVerifyKeys("m_1", sealed); err == nil {
			t.Error("keys without the one-time signature are accepted")
		}
	})
}
