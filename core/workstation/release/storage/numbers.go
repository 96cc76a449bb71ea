package storage

import (
	"encoding/json"
	"maps"
	"path/filepath"

	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
)

// numbersFile has, in the team's state, the latest number that this computer has seen of each release.
const numbersFile = "releases.json"

// ReadNumbers returns the content and the path of numbersFile.
func ReadNumbers(client *batch.Client) (numbers map[string]int64, path string, err error) {
	state, err := client.Dirs.TeamState(client.Plane.Team().List.Team)
	if err != nil {
		return nil, "", err
	}
	numbers = map[string]int64{}
	path = filepath.Join(state, numbersFile)
	err = durable.ReadJSON(path, &numbers)
	return numbers, path, err
}

// RememberNumbers stores the latest numbers. If that fails, the plane and the machines still know them.
func RememberNumbers(client *batch.Client, releases ...*history.Release) {
	if err := writeNumbers(client, releases); err != nil {
		client.Progress.Verbosef("cannot save the release numbers: %v", err)
	}
}

func writeNumbers(client *batch.Client, releases []*history.Release) error {
	before, path, err := ReadNumbers(client)
	if err != nil {
		return err
	}
	numbers := maps.Clone(before)
	for _, r := range releases {
		if r.Head() != 0 {
			numbers[r.Name] = r.NumberToRemember(numbers[r.Name])
		}
	}
	if maps.Equal(before, numbers) {
		return nil
	}
	text, _ := json.Marshal(numbers) // cannot fail
	return durable.WriteFile(path, text, 0o600)
}
