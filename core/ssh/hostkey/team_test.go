package hostkey

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
)

func TestTeamPinCountsUnlessDisputed(t *testing.T) { // R2, R32
	shared, _ := newKey(t)
	other, _ := newKey(t)
	hostKeyID := ServerID{Name: "box"}
	for name, own := range map[string]ssh.PublicKey{"none": nil, "same": shared, "other": other} {
		s := store(t)
		if own != nil {
			if err := s.Set(t.Context(), hostKeyID, own, ByPrompt); err != nil {
				t.Fatal(err)
			}
		}

		before, team := s.ChangeStamp(), filepath.Join(filepath.Dir(s.path), "teams", "one")
		text, err := json.Marshal([]ServerPins{{Name: "box", PinnedKeys: []Pin{PinOf(shared, ByTeam)}}})
		if err := errors.Join(err, os.MkdirAll(team, 0o700), os.WriteFile(filepath.Join(team, TeamPinsFile), text, 0o600)); err != nil {
			t.Fatal(err)
		}

		pins, err := s.OwnAndTeamPins(hostKeyID)
		disputed := name == "other"
		if pinned, _ := CheckPinned(hostKeyID, pins, shared); pinned == disputed || (fault.CodeOf(err) == "host_key_disputed") != disputed {
			t.Errorf("%s: got pinned %t, error %v", name, pinned, err)
		}
		if s.ChangeStamp() == before {
			t.Errorf("%s: open connections would miss the team's pin", name)
		}
	}
}

func TestKeyIsUnchangedOnlyForSameHost(t *testing.T) { // R2
	s := store(t)
	key, _ := newKey(t)
	other, _ := newKey(t)
	if err := s.Set(t.Context(), ServerID{"box", "bastion"}, key, ByPrompt); err != nil {
		t.Fatal(err)
	}

	for name, got := range map[string]bool{
		"same":       s.PinnedOnOtherRoute(ServerID{Name: "box"}, key),
		"other key":  s.PinnedOnOtherRoute(ServerID{Name: "box"}, other),
		"other host": s.PinnedOnOtherRoute(ServerID{Name: "web"}, key),
	} {
		if got != (name == "same") {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
