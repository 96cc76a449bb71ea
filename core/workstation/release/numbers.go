package release

import (
	"encoding/json"
	"errors"
	"maps"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/batch"
)

// numbersFile has, in the team's state, the latest number that this computer has seen of each release.
const numbersFile = "releases.json"

// readNumbers returns the content and the path of numbersFile.
func readNumbers(client *batch.Client) (numbers map[string]int64, path string, err error) {
	state, err := client.Dirs.TeamState(client.Plane.Team().List.Team)
	if err != nil {
		return nil, "", err
	}
	numbers = map[string]int64{}
	path = filepath.Join(state, numbersFile)
	err = durable.ReadJSON(path, &numbers)
	return numbers, path, err
}

// rememberNumbers stores the latest numbers. If that fails, the plane and the machines still know them.
func rememberNumbers(client *batch.Client, releases ...*Release) {
	if err := writeNumbers(client, releases); err != nil {
		client.Progress.Verbosef("cannot remember the numbers of the releases: %v", err)
	}
}

func writeNumbers(client *batch.Client, releases []*Release) error {
	before, path, err := readNumbers(client)
	if err != nil {
		return err
	}
	numbers := maps.Clone(before)
	for _, r := range releases {
		if r.head() != 0 {
			numbers[r.Name] = r.numberToRemember(numbers[r.Name])
		}
	}
	if maps.Equal(before, numbers) {
		return nil
	}
	text, _ := json.Marshal(numbers) // cannot fail
	return durable.WriteFile(path, text, 0o600)
}

// numberToRemember returns the latest known number. A member's computer keeps the number of a lost revision until the loss
// is accepted, because it may be the only witness. A job cannot accept a loss, so it does not keep that number.
func (r *Release) numberToRemember(before int64) int64 {
	isLost := slices.ContainsFunc(r.openGaps(), func(g gap) bool { return g.number == before })
	isJob := slices.ContainsFunc(r.revisions, func(v *Revision) bool { return errors.Is(v.unreadable, errNoTeamKey) })
	if isLost && !isJob {
		return before
	}
	return max(before, r.head())
}
