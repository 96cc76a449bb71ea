package signers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/filelock"
	"fleet.example/fleet/core/system/place"
)

// teamLockWithin is how long a sync waits for another one.
const teamLockWithin = time.Minute

// UnderList runs change() unless the machine has accepted a later list of the team (R46). It records the list
// first. Two orders can arrive together, so it holds a lock.
//
// A damaged record counts as empty, because it must not prevent a removal. The record of removals still refuses a
// delayed order.
func UnderList(ctx context.Context, data string, list signerfile.TeamList, change func() error) error {
	file := filepath.Join(data, place.TeamListFile)
	lock, err := os.OpenFile(file+".lock", os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := filelock.Wait(ctx, lock, teamLockWithin, 50*time.Millisecond); err != nil {
		return fmt.Errorf("cannot lock the signers: %w", err)
	}
	var records map[string]signerfile.TeamRecord // by the ID of the team
	if durable.ReadJSON(file, &records) != nil || records == nil {
		records = map[string]signerfile.TeamRecord{}
	}
	if err := list.CheckFollows(records[list.Team]); err != nil {
		return fmt.Errorf("the machine refuses the list, because %w", err)
	}
	records[list.Team] = list.Record()
	text, err := json.Marshal(records)
	if err != nil {
		return err
	}
	unrecorded := durable.WriteFile(file, text, 0o600) // the keys change even without the record
	return errors.Join(change(), unrecorded)
}

// Sync gives the team's keys their rights, and removes its former keys. With "exact", it removes all other keys too.
//
// It adds before it removes, and removes nothing unless a full signer remains. A key that cannot be added does not
// prevent a removal.
func Sync(data string, list signerfile.TeamList, exact bool, number Number) (added, removed []wire.Signer, err error) {
	have, err := List(data)
	if err != nil {
		return nil, nil, err
	}
	var failures []error
	for _, key := range list.Keys {
		if was, found := signerfile.Find(have, key.Fingerprint); found && was.SameRights(key) {
			continue
		}
		changed, err := Set(data, []wire.Signer{key}, number)
		added = append(added, changed...)
		failures = append(failures, err)
	}
	if have, err = List(data); err != nil {
		return added, nil, err
	}
	unwanted := slices.Clone(list.Former) // the removal is recorded also for a key that the machine does not have yet
	fullRemains := false
	for _, s := range have {
		switch {
		case slices.Contains(list.Former, s.Fingerprint):
			removed = append(removed, s)
		case exact && !has(list.Keys, s.Fingerprint):
			removed = append(removed, s)
			unwanted = append(unwanted, s.Fingerprint)
		case s.Kind() == wire.SignerFull:
			fullRemains = true
		}
	}
	if !fullRemains {
		return added, nil, errors.Join(append(failures, errors.New("no key was removed, because no full signer would remain"))...)
	}
	if len(unwanted) == 0 {
		return added, nil, errors.Join(failures...)
	}
	if _, err := Remove(data, unwanted, number.justBefore()); err != nil {
		return added, nil, err
	}
	return added, removed, errors.Join(failures...)
}
