package operator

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

const maxHalvesFile = 1 << 20 // bytes

// TeamHalves returns the private halves of a team's present and earlier keys that this computer has. v can be nil.
func (d Dirs) TeamHalves(v *teamdir.View) (halves []*depot.Key, err error) {
	if !v.Mode().HasChain() {
		return nil, nil
	}
	state, err := d.TeamState(v.List.Team)
	if err != nil {
		return nil, err
	}
	file := filepath.Join(state, teamHalvesFile)
	text, err := durable.ReadPrivate(file, maxHalvesFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot read state: %w", err)
	}
	for line := range strings.FieldsSeq(string(text)) {
		if half, err := depot.ParseKey(secret.Of(line)); err == nil { // the directory has a damaged one again
			halves = append(halves, half)
		}
	}
	return halves, nil
}

// KeepTeamHalves stores the halves that a directory has for this computer. The caller holds the lock of the team's state.
func (d Dirs) KeepTeamHalves(a *teamdir.Accepted) error {
	known, err := d.TeamHalves(&a.View)
	if err != nil {
		return err
	}
	computer, err := d.DepotKey()
	if err != nil {
		return err
	}
	halves := a.OpenHalves(computer, known)
	if len(halves) == len(known) {
		return nil
	}
	state, err := d.TeamState(a.View.List.Team)
	if err != nil {
		return err
	}
	var text []byte
	for _, half := range halves {
		text = fmt.Appendln(text, half.Secret().Reveal())
	}
	return durable.WriteFile(filepath.Join(state, teamHalvesFile), text, 0o600)
}

// TeamKeyAdvice says how this computer gets the private half of the team's present key. It is empty if the computer has it,
// or if the team has no key.
func (d Dirs) TeamKeyAdvice(v *teamdir.View) string {
	halves, _ := d.TeamHalves(v) // a computer that cannot read them lacks them
	if !v.Mode().HasChain() || slices.ContainsFunc(halves, func(k *depot.Key) bool { return k.Reader() == v.Chain.Key }) {
		return ""
	}
	if v.Mode().InDepot() {
		return "this computer lacks the team's key, which opens releases, images and earlier output; a limited key never gets it; a full member runs fleet team save, and gets it with a colleague's next command"
	}
	own, err := d.DepotKey()
	if err != nil || !slices.Contains(v.Readers(), own.Reader()) {
		return "this computer is not in the team's directory, so it lacks the team's key; as a full member, run fleet team save, and push"
	}
	var holders []string
	for _, person := range v.People {
		hasHalf := func(computer string) bool {
			return computer != own.Reader() && !slices.Contains(v.Chain.Unsealed, computer)
		}
		if slices.ContainsFunc(person.Readers, hasHalf) {
			holders = append(holders, person.Name)
		}
	}
	if len(holders) == 0 {
		holders = []string{v.SignerName(v.ListSigner)}
	}
	save := "fleet team save"
	if !slices.Contains(v.Chain.Unsealed, own.Reader()) { // its file is spoiled
		save += " --all"
	}
	return fmt.Sprintf("this computer lacks the team's key, which opens releases, images and earlier output; push, and ask %s to pull, run %s, and push", strings.Join(holders, " or "), save)
}
