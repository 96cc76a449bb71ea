package invitation

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/secret"
)

var example = Invitation{Secret: secret.Of("fi_secret"), TeamPin: teamlist.Digest("sha256:" + strings.Repeat("a", 64))}

func TestInvitationSurvivesMailButNotCut(t *testing.T) {
	text := example.Format().Reveal()
	got, err := Parse([]byte("\ufeff" + strings.NewReplacer("\n", "\r\n", " ", "\r\n").Replace(text)))
	if err != nil || got.Format().Reveal() != text {
		t.Errorf("got the pin %q: %v", got.TeamPin, err)
	}
	if _, err := Parse([]byte(text[:len(text)-1])); err == nil || strings.Contains(err.Error(), "fi_secret") {
		t.Errorf("a pin that is cut short: %v", err)
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(example.Format().Reveal()))
	f.Add([]byte("fi_secret\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		if got, err := Parse(text); err == nil && got.TeamPin != "" && !got.TeamPin.Valid() {
			t.Errorf("the pin %q is accepted", got.TeamPin)
		}
	})
}
