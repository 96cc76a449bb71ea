package backupcopy

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/install/planehost"
)

// Find returns the directory in which this workstation's setup of a plane has put its keys, or "". urls has the plane's current
// and former URLs. A matching pin comes first, because an earlier plane can have had the same URL. What a server says about
// its backups does not count, or one server could claim another's directory.
//
// isMissing means that there was such a setup, but its directory is gone.
func Find(stateDir string, urls []string, isItsPin func(string) bool) (_ Dir, isMissing bool) {
	var byURL Dir
	for _, setup := range planehost.FinishedSetups(stateDir) {
		d := Dir(setup.KeysDir)
		hasItsPin := isItsPin(setup.CAPin)
		switch {
		case !hasItsPin && !slices.Contains(urls, setup.PlaneURL):
		case !d.Exists():
			isMissing = true
		case hasItsPin:
			return d, false
		default:
			byURL = newerOf(byURL, d)
		}
	}
	return byURL, isMissing && byURL == ""
}

// FindBroughtKeys returns the directory in ~/fleet-keys to which the user has copied the plane's recovery key, or "". After a
// rotation, the key has a former pin, so the name that setup gave the directory also counts.
func FindBroughtKeys(home, stateDir string, urls []string, isItsPin func(string) bool) Dir {
	parent := filepath.Join(home, "fleet-keys")
	entries, _ := os.ReadDir(parent)
	var byName Dir
	for _, entry := range entries {
		d := Dir(filepath.Join(parent, entry.Name()))
		key, err := planehost.ReadRecoveryKey(string(d))
		isNamedAfter := func(url string) bool {
			host, _ := planehost.SplitURL(url)
			digits, found := strings.CutPrefix(entry.Name(), host+"-")
			return found && len(digits) == 8
		}
		isOtherPlanes := func(setup planehost.SetupRecord) bool { return setup.KeysDir == string(d) } // or Find had returned it

		switch {
		case err != nil:
		case isItsPin(key.PlaneCAPin):
			return d
		case slices.ContainsFunc(urls, isNamedAfter) && !slices.ContainsFunc(planehost.FinishedSetups(stateDir), isOtherPlanes):
			byName = newerOf(byName, d)
		}
	}
	return byName
}

func newerOf(previous, d Dir) Dir {
	newest, _ := d.Newest()
	if before, _ := previous.Newest(); previous == "" || newest.TakenAt.After(before.TakenAt) {
		return d
	}
	return previous
}

// DirWithoutKeys proposes a directory for a workstation without the keys. A later plane at the same URL gets another one.
func DirWithoutKeys(home, url, rootsPEM string) Dir {
	host, _ := planehost.SplitURL(url)
	digest := sha256.Sum256([]byte(url + rootsPEM))
	return Dir(filepath.Join(home, "fleet-backups", fmt.Sprintf("%s-%x", host, digest[:4])))
}

// Exists reports whether d is a directory.
func (d Dir) Exists() bool {
	info, err := os.Stat(string(d))
	return err == nil && info.IsDir()
}
