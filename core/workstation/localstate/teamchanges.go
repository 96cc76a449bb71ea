package localstate

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/system/durable"
)

// TeamChangeQueue is the queue of local changes that have not been saved to the team's directory yet.
type TeamChangeQueue struct{ plane *Plane }

// TeamChangeQueue returns the queue of pending team changes for this plane.
func (p *Plane) TeamChangeQueue() TeamChangeQueue { return TeamChangeQueue{p} }

// TeamChange is a local change that is not in the team's directory yet. Saving it requires the user's signature, which
// can fail. So a command first queues the change, and team.SavePendingChanges removes it from the queue once it is signed
// and written.
type TeamChange struct {
	Kind                 string `json:"kind"`
	SubjectMachineOrHost string `json:"subject,omitempty"` // a machine's ID, or for ChangePin a host as fleet trust ls shows it
	NameOrLabelKey       string `json:"name,omitempty"`    // the new name, for ChangeName; the key, for ChangeLabel
	// On is the new value of teamdir.Settings.SyncAuthorizedKeys, for ChangeLogins. It is false if ChangeLabel removes the label.
	On             bool              `json:"on,omitempty"`
	Value          string            `json:"value,omitempty"` // for ChangeLabel; the one-time encryption key, for ChangeJoin
	JoinSigningKey machinekey.Public `json:"key,omitempty"`   // for ChangeJoin
}

// Values of TeamChange.Kind.
const (
	ChangeLink        = "link"
	ChangeAudienceKey = "address"
	ChangeName        = "name"
	ChangeDeleted     = "deleted"
	ChangePin         = "pin"
	ChangePlane       = "plane"
	ChangeDepot       = "depot"
	ChangeLogins      = "logins"
	ChangeKey         = "key"   // only in a team with a chain
	ChangeLabel       = "label" // only in a team with a chain
	ChangeJoin        = "join"  // only in a team with a chain; the one-time keys of an admission
)

func (c TeamChange) fileName() string {
	subject := c.SubjectMachineOrHost
	if c.Kind == ChangeLabel {
		subject += " " + c.NameOrLabelKey
	}
	sum := sha256.Sum256([]byte(subject))
	return c.Kind + "-" + hex.EncodeToString(sum[:16])
}

// Queue queues changes to be saved to the team's directory. It does nothing if the plane has no team.
func (q TeamChangeQueue) Queue(changes ...TeamChange) error {
	if len(changes) == 0 || !Exists(q.plane.filePath(teamChoiceFile)) {
		return nil
	}

	dir, err := q.plane.ensureSubdir(teamPendingDir)
	if err != nil {
		return err
	}

	for _, change := range changes {
		if err := writeJSON(filepath.Join(dir, change.fileName()), change); err != nil {
			return err
		}
	}

	if q.plane.team.view != nil && q.plane.team.planeWithQueuedChanges != nil {
		q.plane.team.planeWithQueuedChanges.Store(q.plane)
	}

	return nil
}

// queueIfTeamHasChain is like Queue, but does nothing unless the team's member lists form a chain. The older format
// cannot store these kinds of change.
func (q TeamChangeQueue) queueIfTeamHasChain(changes ...TeamChange) error {
	if !Exists(q.plane.filePath(teamChainedFile)) {
		return nil
	}
	return q.Queue(changes...)
}

func (q TeamChangeQueue) queueForMachines(kind string, ids []string) error {
	changes := make([]TeamChange, len(ids))
	for i, id := range ids {
		changes[i] = TeamChange{Kind: kind, SubjectMachineOrHost: id}
	}
	return q.Queue(changes...)
}

// All returns the queued changes, sorted by kind.
func (q TeamChangeQueue) All() ([]TeamChange, error) {
	entries, err := os.ReadDir(q.plane.filePath(teamPendingDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot read state: %w", err)
	}

	var changes []TeamChange
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") {
			continue // it is being written
		}
		var change TeamChange
		if err := durable.ReadJSON(q.plane.filePath(teamPendingDir, e.Name()), &change); err != nil {
			return nil, err
		}
		if change.Kind != "" { // another command may just have saved it
			changes = append(changes, change)
		}
	}

	return changes, nil
}

// Has reports whether a change of the same kind is queued for the same subject.
func (q TeamChangeQueue) Has(change TeamChange) bool {
	return Exists(q.plane.filePath(teamPendingDir, change.fileName()))
}

// Remove removes changes from the queue, after they were saved or if they are not meant for the team.
func (q TeamChangeQueue) Remove(changes ...TeamChange) error {
	for _, change := range changes {
		err := os.Remove(q.plane.filePath(teamPendingDir, change.fileName()))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("cannot write state: %w", err)
		}
	}
	return nil
}

// UnsharedLinksAndKeys returns a TeamChange for each link, encryption key and signing key that this workstation has and the team's
// directory does not.
func (q TeamChangeQueue) UnsharedLinksAndKeys() ([]TeamChange, error) {
	shared, err := q.plane.TeamEntries().appliedEntries()
	if err != nil {
		return nil, err
	}

	links, err := q.plane.Links().All()
	if err != nil {
		return nil, err
	}

	var changes []TeamChange
	for _, l := range links {
		if shared[l.MachineID].Link == nil {
			changes = append(changes, TeamChange{Kind: ChangeLink, SubjectMachineOrHost: l.MachineID})
		}
	}

	for _, id := range q.plane.machineIDsInSubdir(audienceKeyDir) {
		if shared[id].AudienceKey == "" {
			changes = append(changes, TeamChange{Kind: ChangeAudienceKey, SubjectMachineOrHost: id})
		}
	}

	for _, id := range q.plane.machineIDsInSubdir(signingKeyDir) {
		if shared[id].SigningKey == "" && Exists(q.plane.filePath(teamChainedFile)) {
			changes = append(changes, TeamChange{Kind: ChangeKey, SubjectMachineOrHost: id})
		}
	}

	return changes, nil
}

// QueueName queues a machine's name for the team, after the user has set or confirmed it.
func (q TeamChangeQueue) QueueName(machine, name string) error {
	return q.Queue(TeamChange{Kind: ChangeName, SubjectMachineOrHost: machine, NameOrLabelKey: name})
}
