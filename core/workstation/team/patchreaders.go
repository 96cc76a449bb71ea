package team

import (
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// mayReadReleaseFiles reports whether --allow-patches currently lets a key read the files of a release.
func mayReadReleaseFiles(key teamlist.Key, release string, now time.Time) bool {
	return signerfile.MayMakeReleasePatches(key.Signer) && key.MayPublish(release) && !key.Expired(now)
}

// PatchReaderAgeKeys returns the public age keys of the jobs that may read a release's files (R53). The team must have a chain.
func PatchReaderAgeKeys(dirs localstate.Dirs, v *teamdir.View, release string, now time.Time) (readers []string, _ error) {
	jobs := slices.DeleteFunc(v.MemberList.Keys(), func(key teamlist.Key) bool { return !mayReadReleaseFiles(key, release, now) })
	if len(jobs) == 0 {
		return nil, nil
	}

	state, err := dirs.TeamStateDir(v.MemberList.TeamID)
	if err != nil {
		return nil, err
	}

	var stored teamdir.AcceptedState
	if err := durable.ReadJSON(filepath.Join(state, localstate.ChainPrefix+acceptedFile), &stored); err != nil {
		return nil, err
	}

	accepted, err := teamdir.ReadAndVerify(v.Dir, &stored) // invitations are not part of the stored state
	if err != nil || accepted.Chain == nil {
		return nil, err
	}

	for _, job := range jobs {
		if reader := accepted.ReusableInvitationAgeKey(job.Fingerprint, now); reader != "" {
			readers = append(readers, reader)
		}
	}

	return readers, nil
}

// hasPatchReadRight reports whether a key has --allow-patches.
func hasPatchReadRight(key teamdir.Key) bool {
	rights, _ := teamlist.ParseSignerLine(key.SignerLine) // teamdir has checked the line
	return signerfile.MayMakeReleasePatches(rights)
}
