package installenv

import (
	"context"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// linkStore implements install.LinkStore with the local state of a plane.
type linkStore struct {
	localstate.Links
	plane *localstate.Plane
}

func (s linkStore) LearnAudienceKey(machine string, id wire.Identity) error {
	_, err := s.plane.MachineKeys().SaveReportedKeys(machine, id)
	return err
}

func (s linkStore) Forget(ctx context.Context, machines ...string) error {
	return s.plane.MachineKeys().ForgetDeletedMachines(ctx, machines...)
}

func (s linkStore) QueueFirstLabelsForTeam(machine string, labels map[string]string) error {
	return s.plane.TeamChangeQueue().QueueInitialLabels(machine, labels)
}

func (s linkStore) QueueDeletionForTeam(machine string) error {
	return s.plane.TeamChangeQueue().Queue(localstate.TeamChange{Kind: localstate.ChangeDeleted, SubjectMachineOrHost: machine})
}

func (s linkStore) OwnKeyFingerprints() []string {
	if s.plane.Login().KeyFingerprint() == "" {
		return nil
	}

	own := []string{s.plane.Login().KeyFingerprint()}
	if v := s.plane.Team(); v != nil {
		if me, key := v.KeyHolder(own[0]); key != nil {
			for _, other := range me.Keys {
				own = append(own, other.Fingerprint)
			}
		}
	}

	return own
}
