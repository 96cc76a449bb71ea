package signerfile

import (
	"strings"
	"testing"
)

func FuzzOnlyTeamsBlockLosesKeys(f *testing.F) {
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA mo\n"
	f.Add(LoginsBegin + "\n" + key + LoginsEnd + "\n")
	f.Add(LoginsBegin + "\n" + key)
	f.Fuzz(func(t *testing.T, middle string) {
		if rest, _ := StripTeamAuthorizedKeys(key+middle+key, nil); !strings.HasPrefix(rest, key) || !strings.HasSuffix(rest, key) {
			t.Errorf("got %q", rest)
		}
	})
}
