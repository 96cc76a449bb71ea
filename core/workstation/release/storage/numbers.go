package storage

import (
	"maps"
	"path/filepath"

	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
)

// seenRevisionsFile, in the team's local state, records the latest revision number that this workstation has seen of each
// release. It lets fleet notice if the depot later loses that revision.
const seenRevisionsFile = "releases.json"

// ReadSeenRevisions returns the content and the path of seenRevisionsFile.
func ReadSeenRevisions(client *batch.Client) (numbers map[string]int64, path string, err error) {
	state, err := client.Dirs.TeamStateDir(client.Plane.Team().MemberList.TeamID)
	if err != nil {
		return nil, "", err
	}
	numbers = map[string]int64{}
	path = filepath.Join(state, seenRevisionsFile)
	err = durable.ReadJSON(path, &numbers)
	return numbers, path, err
}

// SaveSeenRevisions saves the releases' latest revision numbers in seenRevisionsFile. It only logs a failure, because the plane
// and the machines also know those numbers.
func SaveSeenRevisions(client *batch.Client, releases ...*history.Release) {
	if err := writeSeenRevisions(client, releases); err != nil {
		client.Progress.Verbosef("cannot save the release numbers: %v", err)
	}
}

func writeSeenRevisions(client *batch.Client, releases []*history.Release) error {
	before, path, err := ReadSeenRevisions(client)
	if err != nil {
		return err
	}

	numbers := maps.Clone(before)
	for _, r := range releases {
		if r.LastNumber() != 0 {
			numbers[r.Name] = r.NextHighWaterMark(numbers[r.Name])
		}
	}

	if maps.Equal(before, numbers) {
		return nil
	}

	text, _ := durable.MarshalUpdate(path, numbers) // cannot fail
	return durable.WriteFile(path, text, 0o600)
}
