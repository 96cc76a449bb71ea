package team

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/team"
)

type adminKey struct{ signer ssh.Signer }

func (k adminKey) PublicKey() (ssh.PublicKey, error) { return k.signer.PublicKey(), nil }

func (k adminKey) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, k.signer, namespace)
}

// longChain returns each state of a team whose member lists are too large for one order, the oldest first.
func longChain(t *testing.T) (states []*teamlist.Membership) {
	signer, signerErr := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	teamKey, keyErr := depot.NewAgeKey()
	if err := errors.Join(signerErr, keyErr); err != nil {
		t.Fatal(err)
	}

	list := teamlist.List{TeamID: strings.Repeat("A", 26), VersionNumber: 1, TeamAgeKey: teamKey.PublicKey(),
		Members: []teamlist.Member{{Name: "dana", Admin: true, Keys: []string{signerfile.FullAccessSigner(signer.PublicKey()).PublicKey}}}}
	for i := range 2000 {
		list.KeptOutsideKeys = append(list.KeptOutsideKeys, fmt.Sprintf("SHA256:%042dA", i))
	}

	var files []teamlist.SignedFile
	var previous []*teamlist.SignedList
	for range 6 {
		signed, err := teamlist.SignList(list, adminKey{signer}, previous...)
		if err != nil {
			t.Fatal(err)
		}
		previous = []*teamlist.SignedList{signed}
		files = append(files, signed.File)
		state, err := teamlist.FromTrustedUpdate(teamlist.Update{FirstListDigest: signed.FirstListDigest(), HeadDigest: signed.Digest, Lists: files})
		if err != nil {
			t.Fatal(err)
		}
		states = append(states, state)
	}

	return states
}

// planFor plans a sync for machines that all report the same member list and features.
func planFor(latest *teamlist.Membership, count int, reported teamlist.Digest, features ...string) syncOrderPlan {
	s := &syncRun{opts: new(syncOptions), agents: map[string]wire.MachineAgent{}, signerReports: map[string]wire.MachineSigners{}}
	s.ListDelivery = team.ListDelivery{ListChain: latest, FullList: latest.TeamListWithUpdate(latest.InitialUpdate())}
	var job batch.Job
	for range count {
		id := wire.NewMachineID()
		s.agents[id] = wire.MachineAgent{FeatureAnswers: features}
		s.signerReports[id] = wire.MachineSigners{TeamReport: &wire.TeamReport{MemberListDigest: string(reported)}}
		job.Machines = append(job.Machines, lookup.Machine{ID: id})
	}
	return s.planOrders([]batch.Job{job})
}

func TestSyncSendsLongChainInSteps(t *testing.T) { // R49
	states := longChain(t)
	oldest, latest := states[0], states[len(states)-1]

	t.Run("steps lead to the latest list", func(t *testing.T) {
		plan := planFor(latest, 1, oldest.CurrentList.Digest, wire.FeatureTeamSteps)
		if len(plan.stepRounds) < 2 || len(plan.finalJobs) != 1 {
			t.Fatalf("got %d rounds and %d jobs, want several rounds and one job", len(plan.stepRounds), len(plan.finalJobs))
		}

		var staged *teamlist.StagedLists
		var err error
		replaced := map[string]bool{}
		for i, round := range plan.stepRounds {
			step := round[0]
			if !step.Work.IsRepair || replaced[step.Work.Replaces] || step.MemberListsOverride.FormattedSizeBound() > wire.MaxSealedOrder {
				t.Errorf("step %d: got repair %t, replaces %q, %d bytes", i, step.Work.IsRepair, step.Work.Replaces, step.MemberListsOverride.FormattedSizeBound())
			}
			replaced[step.Work.Replaces] = true
			if staged, err = oldest.StageStep(*step.MemberListsOverride, staged); err != nil {
				t.Fatalf("step %d: %v", i, err)
			}
		}

		reached, err := oldest.WithUpdate(*plan.finalJobs[0].MemberListsOverride, staged)
		if err != nil || reached.CurrentList.Digest != latest.CurrentList.Digest {
			t.Errorf("the machine did not reach the latest list: %v", err)
		}
	})

	t.Run("other machines get no steps", func(t *testing.T) {
		for name, plan := range map[string]syncOrderPlan{
			"one list behind": planFor(latest, 1, states[len(states)-2].CurrentList.Digest, wire.FeatureTeamSteps),
			"unknown list":    planFor(latest, 1, teamlist.SignedFile("other").TextDigest(), wire.FeatureTeamSteps),
			"old agent":       planFor(latest, 1, oldest.CurrentList.Digest),
		} {
			if len(plan.stepRounds) != 0 || len(plan.finalJobs) != 1 {
				t.Errorf("%s: got %d rounds and %d jobs, want only one job", name, len(plan.stepRounds), len(plan.finalJobs))
			}
		}
	})

	t.Run("machines over the quota are postponed", func(t *testing.T) {
		fitting := maxTotalStepBytes / latest.UpdateSince(oldest.CurrentList.Digest).FormattedSizeBound()
		plan := planFor(latest, fitting+1, oldest.CurrentList.Digest, wire.FeatureTeamSteps)
		if got := len(plan.stepRounds[0][0].Machines); got != fitting || len(plan.postponedMachines) != 1 {
			t.Errorf("%d machines get steps and %d are postponed, want %d and 1", got, len(plan.postponedMachines), fitting)
		}
	})
}
