package teamdir

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/system/durable"
)

const readme = `This is the directory of a team that uses fleet. Run "fleet help team" to learn more.

fleet writes and signs the files, so do not edit or remove them. They contain no readable secret.
fleet only adds files, so a merge has no conflicts.
`

// Create writes the directory of a new team with "admin" as its only member. "computer" is the public age key of the
// administrator's workstation. Create returns the pin of the first member list.
func Create(dir string, admin teamlist.Member, computer string, carrier teamlist.Carrier, key teamlist.SigningKey) (teamlist.Digest, error) {
	list := teamlist.List{TeamID: rand.Text(), VersionNumber: 1, DirectoryCarrier: carrier, Members: []teamlist.Member{admin}}
	keys, err := generateListKeys(&list)
	if err != nil {
		return "", err
	}

	first, err := teamlist.SignList(list, key)
	if err != nil {
		return "", err
	}

	addition, err := teamlist.SignAddition(teamlist.KindComputer, computer, first.Digest, key)
	if err != nil {
		return "", err
	}

	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}

	err = durable.WriteNewFile(filepath.Join(dir, "README"), []byte(readme), 0o644)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}

	if err := writeFile(dir, personFileName(admin.Name), addition); err != nil { // the team is new, so this fixed name cannot conflict
		return "", err
	}

	to := dirWriter{dir: dir}
	if err := to.writeSealedListKeys(keys, []string{computer}); err != nil {
		return "", err
	}

	if err := to.writeList(first); err != nil {
		return "", err
	}

	return first.Digest, nil
}

// Upgrade writes the member list that marks the team as upgraded. That list names the carrier, which distributes the
// directory: git or the depot. The caller must then run RemoveOldFormatFiles.
func (w Writer) Upgrade(carrier teamlist.Carrier) error {
	if !w.Accepted.View.Mode().HasChain() {
		return w.convertToChain(carrier)
	}

	head := w.Accepted.Chain.listsInForce.CurrentList
	list := teamlist.List{DirectoryCarrier: carrier, Roster: head.Roster}
	keys, err := generateListKeys(&list)
	if err != nil {
		return err
	}

	next, err := teamlist.SignList(list, w.SigningKey, head)
	if err != nil {
		return err
	}

	if err := w.dirWriter().writeSealedListKeys(keys, append(w.Accepted.View.WorkstationAgeKeys(), w.WorkstationAgeKey)); err != nil {
		return err
	}

	return w.dirWriter().writeList(next)
}

// convertToChain converts a team from the old format, whose member lists form no chain (see Mode). The chain's first list
// copies the members and everything that they added, and the writer re-signs the settings and all machines. The old
// files stay until the caller runs RemoveOldFormatFiles.
func (w Writer) convertToChain(carrier teamlist.Carrier) error {
	was := w.Accepted
	list := teamlist.List{
		TeamID:               was.View.MemberList.TeamID,
		VersionNumber:        was.View.MemberList.SequenceNumber + 1,
		UpgradesLegacyDigest: was.View.ListDigest,
		DirectoryCarrier:     carrier,
		Roster:               was.View.MemberList.Roster,
	}

	keys, err := generateListKeys(&list)
	if err != nil {
		return err
	}

	for i, a := range was.KeyAdditions {
		list.LegacyAdditions = append(list.LegacyAdditions, teamlist.KeyAddition{Kind: a.Value.Kind, SignerFingerprint: a.SignerFingerprint,
			SignedAt: time.Unix(int64(i), 0).UTC(), AddedKey: a.Value.Key})
	}

	first, err := teamlist.SignList(list, w.SigningKey)
	if err != nil {
		return err
	}

	all := change{Kind: kindChange, TeamID: string(first.Digest), ListNumber: first.VersionNumber, SequenceNumber: 1}
	if was.Settings != nil {
		all.Settings = new(diffSettings(Settings{}, was.Settings.Value))
	}

	for _, m := range was.AllMachines() {
		all.Machines = append(all.Machines, diffMachine(Machine{}, m))
	}

	if err := w.writeChange(all); err != nil {
		return err
	}
	if err := w.dirWriter().writeSealedListKeys(keys, append(was.View.WorkstationAgeKeys(), w.WorkstationAgeKey)); err != nil {
		return err
	}

	return w.dirWriter().writeList(first)
}

// RemoveOldFormatFiles deletes the old-format files after an upgrade. It is safe to run again.
func RemoveOldFormatFiles(dir string) error {
	released := []string{SettingsFile}
	for _, sub := range []string{ListsDir, PeopleDir, MachinesDir} {
		if err := ensureSubdirectory(filepath.Join(dir, sub)); err != nil {
			return err
		}

		found, err := listFileNames(dir, sub)
		if err != nil {
			return err
		}

		for _, name := range found {
			if name = filepath.Join(sub, name); isOldFormat(dir, name) {
				released = append(released, name)
			}
		}
	}

	for _, name := range released {
		if err := durable.Remove(filepath.Join(dir, name)); err != nil {
			return err
		}
	}

	return writeFile(dir, "README", []byte(readme))
}

// isOldFormat reports whether a file is in the old format, which teams used before member lists formed a chain.
func isOldFormat(dir, name string) bool {
	f, _ := readNormalizedFile(dir, name, maxFileBytes)
	return slices.ContainsFunc([]string{KindList, KindMachine, KindKey, KindComputer}, func(kind string) bool {
		start := fmt.Sprintf("kind = %q\n", kind)
		return len(f) > len(start) && string(f[:len(start)]) == start
	})
}

// findUpgradeList handles a workstation that accepted a team in the old format, which an administrator has since upgraded. It
// returns the first member list of the new chain, provided that an administrator in the accepted list signed it. It
// returns nil if there is no such list, or if there are several, in which case the user must choose one with a pin.
func (r *dirReader) findUpgradeList(lists []teamlist.SignedFile) (first *teamlist.SignedList) {
	was := &r.previousState.View
	for _, f := range lists {
		if signer, err := f.VerifySignature(); err != nil || adminNameOf(&was.MemberList, signer) == "" {
			continue
		}

		s, err := teamlist.VerifyAndParseList(f)
		if err != nil || s.UpgradesLegacyDigest == "" || s.TeamID != was.MemberList.TeamID {
			continue
		}

		forgotten := func(f teamlist.FormerKey) bool {
			return !s.IsFormerKey(f.Fingerprint) && !slices.Contains(s.ReturnedFingerprints, f.Fingerprint)
		}
		if s.UpgradesLegacyDigest != was.ListDigest &&
			(s.VersionNumber <= was.MemberList.SequenceNumber+1 || slices.ContainsFunc(was.MemberList.FormerKeys, forgotten)) {
			continue
		}
		if first != nil && first.Digest != s.Digest {
			return nil
		}

		first = s
	}

	return first
}
