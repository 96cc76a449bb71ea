package localstate

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/teamdir"
)

const maxKeysFile = 1 << 20 // bytes

// TeamDecryptionKeys returns the team's current and previous private age keys, as far as this workstation has them. v can be nil.
func (d Dirs) TeamDecryptionKeys(v *teamdir.View) (teamKeys []*depot.AgeKey, err error) {
	if !v.Mode().HasChain() {
		return nil, nil
	}

	state, err := d.TeamStateDir(v.MemberList.TeamID)
	if err != nil {
		return nil, err
	}

	file := filepath.Join(state, teamKeysFile)
	text, err := durable.ReadPrivate(file, maxKeysFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot read state: %w", err)
	}

	for line := range strings.FieldsSeq(string(text)) {
		if private, err := depot.ParseAgeKey(secret.FromString(line)); err == nil { // skip a damaged key; DecryptAndSaveTeamKeys recovers it from the directory
			teamKeys = append(teamKeys, private)
		}
	}

	return teamKeys, nil
}

// DecryptAndSaveTeamKeys decrypts and stores any new team keys that the directory holds for this workstation. The caller holds
// the lock on the team's state.
func (d Dirs) DecryptAndSaveTeamKeys(a *teamdir.AcceptedState) error {
	known, err := d.TeamDecryptionKeys(&a.View)
	if err != nil {
		return err
	}

	computer, err := d.LoadOrCreateDepotKey()
	if err != nil {
		return err
	}

	teamKeys := a.OpenTeamKeys(computer, known)
	if len(teamKeys) == len(known) {
		return nil
	}

	state, err := d.TeamStateDir(a.View.MemberList.TeamID)
	if err != nil {
		return err
	}

	var text []byte
	for _, private := range teamKeys {
		text = fmt.Appendln(text, private.Secret().Reveal())
	}

	return durable.WriteFile(filepath.Join(state, teamKeysFile), text, 0o600)
}

// MissingTeamKeyHint tells the user how to obtain the team's current private key. It returns "" if this workstation has the
// key, or if the team has none.
func (d Dirs) MissingTeamKeyHint(v *teamdir.View) string {
	teamKeys, _ := d.TeamDecryptionKeys(v) // treat unreadable keys as missing
	if !v.Mode().HasChain() || slices.ContainsFunc(teamKeys, func(k *depot.AgeKey) bool { return k.PublicKey() == v.Chain.TeamPublicKey }) {
		return ""
	}
	if v.Mode().InDepot() {
		return "this workstation does not have the team's key, which decrypts releases, images and earlier output; limited keys never receive it; if you have full access, run fleet team save, and you will receive it when a colleague next runs a command"
	}

	own, err := d.LoadOrCreateDepotKey()
	if err != nil || !slices.Contains(v.WorkstationAgeKeys(), own.PublicKey()) {
		return "this workstation does not have the team's key because it is not in the team's directory; if you have full access, run fleet team save and push"
	}

	var holders []string
	for _, person := range v.People {
		hasKey := func(computer string) bool {
			return computer != own.PublicKey() && !slices.Contains(v.Chain.UnsealedWorkstations, computer)
		}
		if slices.ContainsFunc(person.ReaderAgeKeys, hasKey) {
			holders = append(holders, person.Name)
		}
	}

	if len(holders) == 0 {
		holders = []string{v.SignerName(v.ListSigner)}
	}

	save := "fleet team save"
	if !slices.Contains(v.Chain.UnsealedWorkstations, own.PublicKey()) { // the directory has a key file for this workstation, but it is damaged
		save += " --all"
	}

	return fmt.Sprintf(
		"this workstation does not have the team's key, which decrypts releases, images and earlier output; push, then ask %s to pull, run %s, and push",
		strings.Join(holders, " or "), save)
}
