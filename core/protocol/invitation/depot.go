package invitation

import (
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/secret"
)

// DepotEntry is what a depot knows of an invitation. It is one line in the depot's file of signers:
//
//	#invitation DIGEST EXPIRES
//
// The first key that presents the secret in time is a signer for as long as the line stays. The line has the form of a
// comment, so that every other reader of the file skips it.
type DepotEntry struct {
	SecretDigest secret.Digest // of Servers.DepotSecret
	ExpiresAt    time.Time
}

const linePrefix = "#invitation"

// SignersFileLine returns the line for the file of signers, with its line break.
func (e DepotEntry) SignersFileLine() string {
	return fmt.Sprintf("%s %s %s\n", linePrefix, e.SecretDigest.Hex(), e.ExpiresAt.UTC().Format(time.RFC3339))
}

// ParseDepotEntries returns the invitations in a depot's file of signers. A malformed line is only a comment.
func ParseDepotEntries(text []byte) (found []DepotEntry) {
	for line := range strings.Lines(string(text)) {
		words := strings.Fields(line)
		if len(words) != 3 || words[0] != linePrefix {
			continue
		}
		digest, digestErr := secret.ParseDigest(words[1])
		expires, timeErr := time.Parse(time.RFC3339, words[2])
		if digestErr == nil && timeErr == nil {
			found = append(found, DepotEntry{digest, expires})
		}
	}

	return found
}

// ExpireDepotEntries returns a depot's file of signers in which all invitations have expired. A key that has used one stays
// a signer.
func ExpireDepotEntries(signers string) string {
	var ended strings.Builder
	for line := range strings.Lines(signers) {
		for _, a := range ParseDepotEntries([]byte(line)) {
			line = DepotEntry{SecretDigest: a.SecretDigest, ExpiresAt: time.Unix(0, 0)}.SignersFileLine()
		}
		ended.WriteString(line)
	}
	return ended.String()
}
