package localstate

import (
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/secret"
)

func TestJobInheritsEarlierStateButNoLogin(t *testing.T) {
	job := &invitation.Invitation{PrivateAgeKey: secret.FromString("key")}
	for other, keeps := range map[string]bool{"depot-key": true, "default-plane": false, "teams/T/depot-pass-other": true} {
		home := t.TempDir()
		dirs := DirsOf(func(name string) string { return map[string]string{"HOME": home}[name] })
		account := filepath.Join(home, ".local/state/fleet")

		team, err := dirs.TeamStateDir("T")
		if err != nil {
			t.Fatal(err)
		}

		for _, file := range []string{team + "/depot-pass-" + job.PrivateAgeKey.Digest().Hex(), filepath.Join(account, other), account + "/session"} {
			if err := os.WriteFile(file, nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}

		dirs.JobInvitation = job
		state, err := dirs.State()
		if err != nil || Exists(filepath.Join(state, other)) != keeps || Exists(state+"/session") {
			t.Errorf("beside %s, the job's state is %s: %v", other, state, err)
		}
	}
}
