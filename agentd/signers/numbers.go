package signers

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/reserve"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

// ChangeNumber says where a change of the signers stands among all changes. It is the time at which a person asked for
// the change, in milliseconds since 1970.
//
// The plane decides when an order arrives, so an order that adds a key can arrive after the key was removed. The
// machine therefore records the number of each removal, and refuses an addition with a lower one (R37). The record
// is written before the key is removed, and also if the machine does not have the key yet. Both happen under the
// lock of the signers.
type ChangeNumber int64

// LocalChangeNumber is the number of an addition that a person makes on the machine or over SSH. No removal is later.
const LocalChangeNumber ChangeNumber = 1<<63 - 1

// justBefore returns the number at which a change ends the rights that a key had before. The change itself can then be
// repeated.
func (n ChangeNumber) justBefore() ChangeNumber {
	if n == LocalChangeNumber {
		return ChangeNumber(time.Now().UnixMilli()) - 1
	}
	return n - 1
}

// ErrRemovedSince means that an addition is older than a removal of the same key, or than a change of its rights.
var ErrRemovedSince = errors.New("the key was removed or modified after this change was signed")

// removalNumbers holds the number of the latest removal of each key, by fingerprint.
type removalNumbers map[string]ChangeNumber

func readRemovals(data string) (removalNumbers, error) {
	file := filepath.Join(data, agentpath.RemovedSignersFile)
	all := removalNumbers{}
	b, err := durable.ReadPrivate(file, maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return all, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &all)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", file, err)
	}

	return all, nil
}

// checkNotRemovedSince returns an error if one of the keys was removed at the number or later.
func checkNotRemovedSince(data string, keys []wire.Signer, number ChangeNumber) error {
	if number == LocalChangeNumber {
		return nil
	}

	removed, err := readRemovals(data)
	if err != nil {
		return err
	}

	for _, key := range keys {
		if removed[key.Fingerprint] >= number {
			return fmt.Errorf("cannot add %s: %w", key.Fingerprint, ErrRemovedSince)
		}
	}

	return nil
}

// recordFutureDatedRemovals records a team's removals that lie in the future by the machine's clock, with the dates in the
// signed list. A clock that is behind would date them too early, and so let a delayed order add the keys again.
func recordFutureDatedRemovals(data string, former []teamlist.FormerKey) error {
	var fingerprints []string
	latest := time.Time{}
	for _, key := range former {
		if key.RemovedAt.After(time.Now()) {
			fingerprints = append(fingerprints, key.Fingerprint)
			if key.RemovedAt.After(latest) {
				latest = key.RemovedAt
			}
		}
	}

	if len(fingerprints) == 0 {
		return nil
	}

	unlock, err := credential.Dir(data).Lock()
	if err != nil {
		return err
	}
	defer unlock()
	return recordRemovalNumber(data, fingerprints, ChangeNumber(latest.UnixMilli()).justBefore())
}

// recordRemovalNumber keeps the latest maxKeys removals. It replaces a damaged record, which must not prevent a removal.
func recordRemovalNumber(data string, fingerprints []string, number ChangeNumber) error {
	removed, _ := readRemovals(data)
	if removed == nil {
		removed = removalNumbers{}
	}

	for _, f := range fingerprints {
		removed[f] = max(removed[f], number)
	}

	latestFirst := slices.SortedFunc(maps.Keys(removed), func(a, b string) int { return cmp.Compare(removed[b], removed[a]) })
	for _, f := range latestFirst[min(len(latestFirst), maxKeys):] {
		delete(removed, f)
	}

	b, err := json.Marshal(removed)
	if err != nil {
		return err
	}

	if err := reserve.WriteFile(filepath.Join(data, agentpath.RemovedSignersFile), b); err != nil {
		return fmt.Errorf("cannot record the removal: %w", err)
	}

	return nil
}
