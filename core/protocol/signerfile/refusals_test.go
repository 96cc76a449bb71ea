package signerfile

import (
	"errors"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestListCannotUndoRemovalSilently(t *testing.T) { // R49
	last := LastSeenList{VersionNumber: 5, FormerFingerprints: []string{"gone"}}
	gone := []wire.Signer{{Fingerprint: "gone"}}
	for name, c := range map[string]struct {
		list TeamList
		want error
	}{
		"same number":                 {TeamList{Version: 5, Signers: []wire.Signer{{Fingerprint: "dana"}}}, nil},
		"older":                       {TeamList{Version: 4}, ErrOlderList},
		"recorded return":             {TeamList{Version: 6, Signers: gone, ReaddedFingerprints: last.FormerFingerprints}, nil},
		"unrecorded return":           {TeamList{Version: 6, Signers: gone}, ErrOlderList},
		"return without a new number": {TeamList{Version: 5, Signers: gone, ReaddedFingerprints: last.FormerFingerprints}, ErrOlderList},
	} {
		if err := c.list.CheckNotOlderThan(last); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestFetchDirectoryIsCleanAndEndsAtSlash(t *testing.T) { // R37
	for dir, want := range map[string]bool{"/srv": true, "srv": false, "/srv/..": false, "/srv\n": false, "/srv\xff": false} {
		if err := CheckFetchDir(dir); (err == nil) != want {
			t.Errorf("CheckFetchDir(%q): got %v, want valid %t", dir, err, want)
		}
	}
	for file, want := range map[string]bool{"/srv": true, "/srv/a": true, "/srv2": false, "/": false} {
		if got := IsAtOrBelow(file, "/srv"); got != want {
			t.Errorf("IsAtOrBelow(%q): got %t, want %t", file, got, want)
		}
	}
}
