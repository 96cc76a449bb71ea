package team

import (
	"context"
	"path/filepath"
	"reflect"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// DownloadChanges downloads colleagues' changes into the directory of v, which must be in the depot. Unlike SyncDirectory,
// it uploads and accepts nothing: the next reader of the directory verifies the new files. It does not use deps.Plane.
//
// If the depot has changes, DownloadChanges calls onBehind before it downloads them.
func DownloadChanges(ctx context.Context, deps Deps, v *teamdir.View, onBehind func()) error {
	began := time.Now()
	m, err := openMirror(deps, v.MemberList.TeamID, v.Dir, v.Settings.Depot.Location())
	if err != nil {
		return err
	}
	defer m.Close()

	if !localstate.Exists(m.LedgerPath) { // this workstation works from a checkout
		return nil
	}

	m.PrivateKeys = func() ([]*depot.AgeKey, error) { return localDecryptionKeys(deps.Dirs, v) }
	behind, err := m.IsBehind(ctx)
	if err == nil && behind {
		onBehind()
		err = m.Fetch(ctx)
	}
	if err != nil {
		return wrapSyncError(err)
	}

	deps.Dirs.TeamRefreshTimes(v).RecordSuccess(began)
	return nil
}

// hasUnsyncedDownloads reports whether the directory has downloaded files that no SyncDirectory has handled yet.
func hasUnsyncedDownloads(dirs localstate.Dirs, v *teamdir.View) bool {
	state, err := dirs.TeamStateDir(v.MemberList.TeamID)
	m := teamdir.Mirror{LedgerPath: filepath.Join(state, localstate.TeamLedgerFile)}
	return err == nil && v.Mode().InDepot() && m.HasFetchedSinceSync()
}

// restorePreviousLinks gives the machines back the links that they had before, with their pins, and reports whether any differed.
// DownloadChanges runs without being requested, so it must not take a working route from a job: the new one may need
// approval or another login.
func restorePreviousLinks(machines, before []teamdir.Machine) (kept bool) {
	byID := map[string]teamdir.Machine{}
	for _, m := range before {
		byID[m.ID] = m
	}

	for i, m := range machines {
		if was := byID[m.ID]; was.Link != nil && !m.Deleted && !reflect.DeepEqual(was.Link, m.Link) {
			machines[i].Link, machines[i].HostKeyPins = was.Link, was.HostKeyPins
			kept = true
		}
	}
	return kept
}

// localDecryptionKeys returns the private keys that may decrypt the depot's copy of the directory. v can be nil.
func localDecryptionKeys(dirs localstate.Dirs, v *teamdir.View) ([]*depot.AgeKey, error) {
	computer, err := dirs.LoadOrCreateDepotKey()
	if err != nil {
		return nil, err
	}
	teamKeys, err := dirs.TeamDecryptionKeys(v)
	return append(teamKeys, computer), err
}
