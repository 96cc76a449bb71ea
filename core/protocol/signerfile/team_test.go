package signerfile

import (
	"reflect"
	"strings"
	"testing"
)

const teamKey = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIKNkeriseWCSOXTGgKmkA9utUvx1vF6MQvo7g+3D0YDs dana\n"

var someFingerprint = "SHA256:" + strings.Repeat("A", 43)

func TestParseTeamRefusesUnusableLists(t *testing.T) {
	keys, _, _ := Parse([]byte(teamKey))
	for text, words := range map[string]string{
		teamKey:                          "does not specify a team",
		"# fleet-team T 0\n" + teamKey:   "line 1",
		"# fleet-team a/b 1\n" + teamKey: "line 1",
		"# fleet-team T 1\n":             "no signer with full access",
		"# fleet-team T 1\n" + `command="true" ` + teamKey:                   "no signer with full access",
		"# fleet-team T 1\n# former " + keys[0].Fingerprint + "\n" + teamKey: "both a former and a current key",
	} {
		if _, err := ParseTeamList([]byte(text)); err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("%q: want %q, got %v", text, words, err)
		}
	}
}

func FuzzParseTeam(f *testing.F) {
	f.Add("# fleet-team T 3\n# former " + someFingerprint + "\n" + teamKey)
	f.Fuzz(func(t *testing.T, text string) {
		list, err := ParseTeamList([]byte(text))
		if err != nil {
			return
		}
		again, err := ParseTeamList(list.Format())
		if err != nil || again.TeamID != list.TeamID || again.Version != list.Version ||
			!reflect.DeepEqual(again.RemovedFingerprints, list.RemovedFingerprints) || len(again.Signers) != len(list.Signers) {
			t.Errorf("%+v became %+v: %v", list, again, err)
		}
	})
}
