package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/system/agentpath"
)

func TestOneTimeKeyRequiresOriginalJournalAndExpires(t *testing.T) { // R7
	oneTime, err := join.NewOneTimeKeys()
	if err != nil {
		t.Fatal(err)
	}

	data, own := t.TempDir(), orderformat.AudienceKey{Audience: "audience", EncryptionKey: "recipient"}
	if err := os.WriteFile(filepath.Join(data, agentpath.InstallationFile), []byte(strings.Repeat("ab", 16)), 0o600); err != nil {
		t.Fatal(err)
	}

	expiry := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	_, err = AdoptOneTimeKey(data, &join.Admission{ExpiresAt: expiry, OneTimeKeys: oneTime}, own)
	if err != nil {
		t.Fatal(err)
	}

	last := expiry.AddDate(0, 0, 31)
	if _, key := readOneTimeKey(data, own, last); key == nil {
		t.Error("the key expired early")
	}

	if _, key := readOneTimeKey(data, orderformat.AudienceKey{Audience: own.Audience, EncryptionKey: "new"}, last); key != nil {
		t.Error("the key works with a new journal")
	}
	if _, key := readOneTimeKey(data, own, last.Add(time.Second)); key != nil {
		t.Error("the key works after 31 days")
	}
}
