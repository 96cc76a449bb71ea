package signerfile

import (
	"cmp"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"
)

// These lines enclose a team's keys in an authorized_keys file.
const (
	LoginsBegin = "# BEGIN fleet team: fleet team sync replaces these lines"
	LoginsEnd   = "# END fleet team"
)

// StripTeamAuthorizedKeys returns an authorized_keys file without the team's block, and the names of the keys that it has removed.
// The keys with the fingerprints in "keep" stay. So does a block that has no end.
func StripTeamAuthorizedKeys(content string, keep []string) (rest string, removed []string) {
	before, block, _ := strings.Cut(content, LoginsBegin+"\n")
	block, after, ends := strings.Cut(block, LoginsEnd+"\n")
	if !ends {
		return content, nil
	}

	for line := range strings.Lines(block) {
		key, name, _, _, err := ssh.ParseAuthorizedKey([]byte(line))
		if err != nil || slices.Contains(keep, ssh.FingerprintSHA256(key)) {
			before += line
		} else {
			removed = append(removed, cmp.Or(name, ssh.FingerprintSHA256(key)))
		}
	}

	return before + after, slices.Compact(removed)
}
