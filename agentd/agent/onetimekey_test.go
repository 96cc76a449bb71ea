package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// The admission is from the machine's future, as on a board that has booted in 1970.
func TestOneTimeKeyOutlastsSettingOfClock(t *testing.T) { // R7
	oneTime, err := join.NewOneTimeKeys()
	if err != nil {
		t.Fatal(err)
	}

	data, own := t.TempDir(), orderformat.AudienceKey{Audience: "audience", EncryptionKey: "recipient"}
	if err := os.WriteFile(filepath.Join(data, agentpath.InstallationFile), []byte(strings.Repeat("ab", 16)), 0o600); err != nil {
		t.Fatal(err)
	}

	trueTime := time.Now().AddDate(50, 0, 0)
	if _, err := AdoptOneTimeKey(data, &join.Admission{ExpiresAt: trueTime.Add(time.Hour), OneTimeKeys: oneTime}, own); err != nil {
		t.Fatal(err)
	}

	if _, key := readOneTimeKey(data, own, trueTime.Add(wire.MaxOrderLifetime)); key == nil {
		t.Error("the key is gone before the orders for it have expired")
	}
	if _, key := readOneTimeKey(data, own, trueTime.Add(2*wire.MaxOrderLifetime)); key != nil {
		t.Error("the key does not expire")
	}
}
