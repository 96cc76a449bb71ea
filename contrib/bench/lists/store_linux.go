package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store/bolt"
)

func nameOf(i int) string { return fmt.Sprintf("node-%07d", i) }

// fill adds n machines that have each sent one check-in. It writes the database keys in ascending order, which is much
// quicker. The machine names are in random order.
func fill(path string, n int) (err error) {
	st, err := bolt.Open(path, bolt.Options{Offline: true, SkipLoadingMachines: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, st.Close()) }()

	ids, numbers := make([]string, n), rand.Perm(n)
	for i := range ids {
		ids[i] = wire.NewMachineID()
	}

	slices.Sort(ids)
	for first := 0; first < n && err == nil; first += lot {
		var rows []*machine.Row
		var events []audit.Event
		for i := first; i < first+lot; i++ {
			r, ev := newMachine(ids[i], numbers[i], n)
			r.InstallationDigest, _ = secret.ParseDigest(fmt.Sprintf("%064x", i+1))
			rows, events = append(rows, r), append(events, ev...)
		}
		err = st.Import(context.Background(), rows, events)
	}

	return err
}

// newMachine returns machine i of n. Each value of the label "rack" has 100 machines, and each value of "lot" has
// 10,000. The machines of a rack or lot are spread over the whole range of names, which is the worst case for the
// index. One machine in 1,000 is blocked.
func newMachine(id string, i, n int) (*machine.Row, []audit.Event) {
	key, at := secret.New("fm_").Digest(), time.Now().Add(-time.Hour)
	r, events := machine.New(id, machine.Admission{By: machine.Requester{AuditActor: "person:dana", Person: "dana"}, CredentialDigest: key,
		Name: nameOf(i), Labels: map[string]string{"env": "prod", "rack": fmt.Sprint(i % (n / 100)), "lot": fmt.Sprint(i % (n / lot))}}, at)

	body := &wire.CheckBody{
		BootID:             "7d9f2c1e-5b0a-4e0f-9f7e-0d1c2b3a4f5e",
		Level:              wire.CurrentLevel,
		AgentVersion:       "1.0.0",
		OS:                 "linux",
		Arch:               "amd64",
		InstallScope:       "user",
		ServiceManager:     "systemd",
		Lifecycle:          wire.Lifecycle{State: wire.ReportedRunning},
		Readiness:          &wire.CheckReadiness{},
		FeatureAnswers:     []string{wire.RequestLogs, wire.RequestProbe},
		SignerFingerprints: []string{"SHA256:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU"},
		Capacity:           &wire.Capacity{CPUs: 8, Load: float64(i%16) / 2, MemoryBytes: 4 << 30, DiskBytes: 64 << 30},
	}

	if i%1000 == 999 {
		body.Readiness.Blockers = []wire.Blocker{{Code: "disk_floor", Detail: "1 % of the disk is free", Remedy: "remove files"}}
	}

	outcome := r.RecordCheckIn(machine.CheckIn{
		Presented:  machine.Bearer(key),
		Header:     wire.CheckInHeader{AgentRunID: "bench", Seq: 1},
		BodyDigest: machine.DigestBody(nil),
		At:         at,
	}, body)

	return r, append(events, outcome.Events...)
}
