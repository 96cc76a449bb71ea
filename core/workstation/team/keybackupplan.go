package team

import (
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/workstation/teamdir"
)

// backupFacts holds what is needed to decide whether to upload or remove the logged-in user's key backup.
type backupFacts struct {
	isEligible      bool // see CheckKeyBackupEligible
	declinedLocally bool // on this workstation
	declinedAtDepot bool // on any of the user's workstations
	exists          bool // the depot has a backup that the user has signed
	isCurrent       bool // that backup has the team's present key
}

type backupAction int

const (
	leaveBackupUnchanged backupAction = iota
	storeBackup
	withdrawBackup
	markDeclined
)

func (f backupFacts) action() backupAction {
	switch {
	case f.declinedAtDepot:
		return leaveBackupUnchanged
	case f.declinedLocally: // a restore of the depot may have replaced declinedMark with the old backup
		return markDeclined
	case !f.isEligible && f.exists: // another administrator can now invite her new workstation
		return withdrawBackup
	case f.isEligible && !f.isCurrent: // each removal gives the team a new key
		return storeBackup
	}
	return leaveBackupUnchanged
}

// IsSoleAdmin reports whether the key belongs to the team's only active administrator. Another administrator counts
// only once they have the team's private key on a workstation, because until then they could not help anyone recover
// it.
func IsSoleAdmin(v *teamdir.View, fingerprint string) bool {
	keys := v.MemberList.Keys()
	own, _ := teamlist.FindKey(keys, fingerprint)
	isOtherAdmin := func(key teamlist.Key) bool {
		return key.Admin && key.Comment != own.Comment && memberHasTeamKey(v, key.Comment)
	}
	return own.Admin && !slices.ContainsFunc(keys, isOtherAdmin)
}

// memberHasTeamKey reports whether the team's private key has been encrypted for one of the user's workstations.
func memberHasTeamKey(v *teamdir.View, name string) bool {
	isSealed := func(reader string) bool {
		return v.Chain == nil || !slices.Contains(v.Chain.UnsealedWorkstations, reader)
	}
	return slices.ContainsFunc(v.People, func(p teamdir.Person) bool { return p.Name == name && slices.ContainsFunc(p.ReaderAgeKeys, isSealed) })
}

// CodeNoKeyBackup means that the depot has no key backup for an SSH key, or cannot have one.
const CodeNoKeyBackup = "no_key_backup"

// CheckKeyBackupEligible returns an error that explains why this SSH key cannot have a key backup, or nil if it can.
func CheckKeyBackupEligible(v *teamdir.View, fingerprint string) error {
	_, key := v.KeyHolder(fingerprint)
	var needs string
	switch {
	case !IsSoleAdmin(v, fingerprint):
		return fault.New(fault.Refused, CodeNoKeyBackup, "a key backup is available only to a team's sole administrator").WithSteps(askForInvitationStep())
	case !v.Mode().InDepot():
		needs = "a team whose directory is in the built-in depot"
	case !teamdir.SupportsAgeEncryption(*key):
		needs = "an Ed25519 or RSA key in a file"
	default:
		return nil
	}

	return fault.New(fault.Refused, CodeNoKeyBackup, "a key backup requires %s", needs).WithSteps(SecondAdminStep())
}

// SecondAdminStep returns the hint to add a second administrator, for teams that cannot have a key backup.
func SecondAdminStep() remedy.Step {
	return remedy.Fix("to keep access to the team if you lose this workstation, add a second administrator",
		"team", "add", "NAME", "--key", "FILE", "--admin", "--invite", "NAME.invite").WithPlaceholder()
}

func askForInvitationStep() remedy.Step {
	return remedy.Fix("to invite a new workstation", "team", "add", "NAME", "--invite", "FILE").PerformedBy("another administrator").WithPlaceholder()
}

// SecondAdminAdvice recommends a second administrator to a sole administrator who cannot have a key backup. It returns ""
// for everybody else.
func SecondAdminAdvice(v *teamdir.View, fingerprint string) string {
	if !IsSoleAdmin(v, fingerprint) {
		return ""
	}
	if err := CheckKeyBackupEligible(v, fingerprint); err != nil {
		isInvitedAdmin := func(p teamdir.Person) bool { return p.Admin && p.Name != v.SignerName(fingerprint) }
		if slices.ContainsFunc(v.People, isInvitedAdmin) {
			return fault.Of(err).Msg + "; until the other administrator has logged in, only you have the team's key"
		}
		return fault.Of(err).Msg + "; " + SecondAdminStep().Sentence()
	}
	return ""
}
