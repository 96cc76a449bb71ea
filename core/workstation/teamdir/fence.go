package teamdir

import (
	"bytes"
	"path/filepath"

	"fleet.example/fleet/core/protocol/teamlist"
)

// After a team is upgraded, an older fleet must refuse its directory, which it would misread. Older agents, however,
// must still accept the team's member lists, so the signed text cannot change.
//
// Instead, the copy on disk is "fenced": its signature block gets a different first line, which an older fleet cannot
// parse. That fleet's error names the file, and the suffix of the name tells the user to update.
const (
	fencedSuffix    = ".needs-a-newer-fleet"
	fencedSignature = "-----BEGIN SSH SIGNATURE OF AN UPGRADED TEAM-----\n"
)

// upgradedFileName returns the name that a file has in the directory of an upgraded team.
func upgradedFileName(name string) string {
	if filepath.Dir(name) != ListsDir {
		return name
	}
	return name + fencedSuffix
}

// toUpgradedFile returns the name and content under which an upgraded team stores a file. It changes only member lists, so that
// an older fleet cannot read them.
func toUpgradedFile(name string, f teamlist.SignedFile) (string, []byte) {
	if filepath.Dir(name) == ListsDir {
		f = bytes.Replace(f, []byte(signatureBegins), []byte(fencedSignature), 1)
	}
	return upgradedFileName(name), f
}

// restoreSignatureHeader restores the standard first line of a signature that toUpgradedFile replaced.
func restoreSignatureHeader(content []byte) teamlist.SignedFile {
	if !bytes.Contains(content, []byte(fencedSignature)) {
		return content
	}
	return bytes.Replace(content, []byte(fencedSignature), []byte(signatureBegins), 1)
}
