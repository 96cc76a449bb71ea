package wire

import "testing"

func TestOnlyKnownOldReleasesAreTooOld(t *testing.T) {
	for _, c := range []struct {
		level         Level
		version       string
		agent, server bool
	}{
		{LevelUnstated, "0.1.0-442-gd764ad5", true, true},
		{LevelUnstated, "0.1.0-3281-g9467dc212", true, true},
		{LevelUnstated, "0.1.0-3466-g31ac9a2ba", false, true},
		{LevelUnstated, "0.1.0-3559-g0363916ce", false, false},
		{LevelUnstated, "0.1.0-1-g0363916ce", false, false},
		{LevelUnstated, "2.0.0", false, false},
		{LevelUnstated, "", false, false},
		{LevelStated, "0.1.0-1000-gabcdef0", false, false},
	} {
		if agent, server := IsAgentTooOld(c.level, c.version), IsServerTooOld(c.level, c.version); agent != c.agent || server != c.server {
			t.Errorf("got %t for an agent and %t for a server, want %+v", agent, server, c)
		}
	}
}
