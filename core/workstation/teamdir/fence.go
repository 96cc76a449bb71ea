package teamdir

import (
	"bytes"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/system/durable"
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

// HideListsFromOldFleet rewrites the member lists from before an upgrade so that an older fleet cannot read them. Otherwise
// that fleet would keep using the outdated lists. It is safe to run again.
func HideListsFromOldFleet(dir string) error {
	found, err := listFileNames(dir, ListsDir)
	for _, name := range found {
		if !isChainListName(name) || strings.HasSuffix(name, fencedSuffix) {
			continue
		}

		name = filepath.Join(ListsDir, name)
		f, err := readNormalizedFile(dir, name, teamlist.MaxFile)
		if err != nil {
			continue // an older fleet cannot read it either
		}

		if err := (dirWriter{dir: dir, teamUpgraded: true}).write(name, f); err != nil {
			return err
		}
		if err := durable.Remove(filepath.Join(dir, name)); err != nil {
			return err
		}
	}

	return err
}
