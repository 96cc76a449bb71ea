package orderformat

import (
	"testing"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/secret"
)

func FuzzSignedNote(f *testing.F) { // R48
	key, _ := machinekey.Derive(secret.FromString("seed"), "one")
	renewed := AudienceKey{"audience", "new"}
	detail := "the journal is lost" + renewed.RenewalSignatureSuffix(key, "m_1")
	if !renewed.HasRenewalSignature(detail, key.Public(), "m_1") {
		f.Fatal("the machine's own note is refused")
	}

	f.Add(detail)
	f.Add("the journal is lost")
	f.Fuzz(func(t *testing.T, detail string) {
		if (AudienceKey{"audience", "other"}).HasRenewalSignature(detail, key.Public(), "m_1") || renewed.HasRenewalSignature(detail, key.Public(), "m_2") {
			t.Error("a note is valid for another address or machine")
		}
	})
}
