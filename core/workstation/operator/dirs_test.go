package operator

import (
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/secret"
)

func TestJobKeepsEarlierStateOnlyIfNobodyElseUsesIt(t *testing.T) {
	job := &invitation.Invitation{Key: secret.Of("key")}
	for other, keeps := range map[string]bool{"depot-key": true, "default-plane": false, "teams/T/depot-pass-other": false} {
		home := t.TempDir()
		dirs := DirsOf(func(name string) string { return map[string]string{"HOME": home}[name] })
		account := filepath.Join(home, ".local/state/fleet")
		team, err := dirs.TeamState("T")
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range []string{team + "/depot-pass-" + job.Key.Digest().Hex(), filepath.Join(account, other)} {
			if err := os.WriteFile(file, nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		dirs.Job = job
		if state, err := dirs.State(); err != nil || (state == account) != keeps {
			t.Errorf("beside %s, the job's state is %s: %v", other, state, err)
		}
	}
}
